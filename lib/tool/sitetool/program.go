package sitetool

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/job"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

type programVerbs struct {
	List   programListVerb   `cmd:"" journal:"no" help:"List web applications and workers."`
	Set    programSetVerb    `cmd:"" help:"Add or replace a site's web application or worker."`
	Stop   programStopVerb   `cmd:"" help:"Stop a worker, and keep its settings."`
	Start  programStartVerb  `cmd:"" help:"Start a stopped worker."`
	Delete programDeleteVerb `cmd:"" help:"Stop a program and remove it from its site."`
}

type programArgs struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
	Name   string `arg:"" complete:"program" help:"The program's name."`
}

// edit changes the site's programs. change gets the index of the named one, which is added first if create is set.
func (a *programArgs) edit(c *cli.Context, server *local.Server, done string, create bool, change func(s *site.Site, i int)) error {
	return cascade.Edit(c, server, a.Domain, done+" program "+a.Name+" of", a.Flags, func(_ *plan.Plan, s *site.Site) error {
		i, servedFiles := slices.IndexFunc(s.Programs, func(p site.Program) bool { return p.Name == a.Name }), s.ServesFiles()
		if i < 0 && !create {
			return fault.Hint(fault.New(fault.Failed, "site %s has no program %.50q", s.Domain, a.Name), "iwx-site program list %s", s.Domain)
		}
		if s.Programs = slices.Clone(s.Programs); i < 0 {
			i, s.Programs = len(s.Programs), append(s.Programs, site.Program{})
		}
		wasWeb := s.Programs[i].Web
		if change(s, i); create && wasWeb && !s.Programs[i].Web {
			return fault.Hint(fault.New(fault.Usage, "%s is the web application of %s", a.Name, s.Domain), "add --web, or give the worker another name")
		}
		if err := s.CheckPrograms(); err != nil {
			return fault.Errorf("site %s: %w", s.Domain, err)
		}
		if s.ServesFiles() && !servedFiles {
			c.Warnf("without a web application, visitors can download the files in %s", s.DocumentRoot())
		}
		if why, hint := sitecheck.WorkersWait(server, &site.Spec{Site: *s}); why != "" {
			c.Warnf("%s; %s", why, hint)
		}
		return nil
	})
}

type programSetVerb struct {
	programArgs
	Web         bool          `help:"Send the site's requests to this program, which listens on the port in the variable PORT."`
	Dir         string        `placeholder:"DIR" help:"Working directory, relative to the site's directory (default: the document root)."`
	Copies      int           `default:"1" placeholder:"N" help:"Number of copies of a worker in the whole cluster."`
	StopTimeout time.Duration `default:"1m" placeholder:"TIME" help:"Time to finish its work before it is killed."`
	Command     cli.Argv      `arg:"" passthrough:"partial" complete:"command" help:"The command and its arguments, after --."`
}

// shellSyntax matches the assignment of a variable, and a whole command line in one argument.
var shellSyntax = input.Pattern(`^\w+=|^[^/]*\s|\s[^/]*$`)

// Run defines the program from the flags alone, except that a stopped worker stays stopped.
func (v *programSetVerb) Run(c *cli.Context, server *local.Server) error {
	if v.Copies < 1 || v.StopTimeout < time.Second {
		return fault.New(fault.Usage, "--copies must be at least 1, and --stop-timeout at least 1s")
	}
	if len(v.Command) > 0 && shellSyntax().MatchString(v.Command[0]) {
		return fault.Hint(fault.New(fault.Usage, "%.100q is not the name of a program; the command does not go through a shell", v.Command[0]),
			"pass each argument separately, and set variables with env: -- env NODE_ENV=production npm start")
	}
	return v.edit(c, server, "set", true, func(s *site.Site, i int) {
		p := site.Program{Name: v.Name, Command: v.Command, Web: v.Web, Copies: v.Copies, StopTimeout: int(v.StopTimeout / time.Second)}
		if v.Dir != "" {
			p.Directory = path.Clean(strings.TrimPrefix(v.Dir, s.Dir+"/"))
		}
		if p.Stopped = s.Programs[i].Stopped && !v.Web; p.Stopped {
			c.Notef("%s stays stopped: iwx-site program start %s %s", p, s.Domain, p.Name)
		}
		if s.Programs[i] = p; v.Web { // It replaces these, as they replace each other.
			s.Redirect, s.Proxy = "", ""
		}
	})
}

type programStopVerb struct{ programArgs }

// Run stops the worker. It does not wait for its last job.
func (v *programStopVerb) Run(c *cli.Context, server *local.Server) error {
	return v.edit(c, server, "stopped", false, func(s *site.Site, i int) { s.Programs[i].Stopped = true })
}

type programStartVerb struct{ programArgs }

// Run starts the worker. Repeating it is no error.
func (v *programStartVerb) Run(c *cli.Context, server *local.Server) error {
	return v.edit(c, server, "enabled", false, func(s *site.Site, i int) { s.Programs[i].Stopped = false })
}

type programDeleteVerb struct {
	programArgs
}

// Run removes the program, and leaves its files alone.
func (v *programDeleteVerb) Run(c *cli.Context, server *local.Server) error {
	return v.edit(c, server, "deleted", false, func(s *site.Site, i int) { s.Programs = slices.Delete(s.Programs, i, i+1) })
}

type programListVerb struct {
	cli.Output
	Domain string `arg:"" optional:"" complete:"site" help:"The site's domain name."`
}

// Run lists the programs as they are configured. iwx-site check reports those that fail.
func (v *programListVerb) Run(c *cli.Context, server *local.Server) error {
	rows, err := server.Store.Sites(c)
	if err != nil {
		return err
	}
	if v.Domain != "" {
		one, err := sites.Find(c, server, v.Domain)
		if err != nil {
			return err
		}
		rows = append(rows[:0], *one)
	}
	members, err := server.Store.Members(c)
	if err != nil {
		return err
	}
	holder := jobServerName(server, members)
	type line struct {
		site.Program
		domain, kind, state, server string
		copies                      any
	}
	var lines []line
	for _, s := range rows {
		for _, p := range s.Programs {
			p.Directory = cmp.Or(p.Directory, s.RelativeRoot())
			l := line{p, s.Domain, "worker", "enabled", holder, max(1, p.Copies)}
			if p.Web {
				l.kind, l.server, l.copies = "web", "all", nil
			}
			if p.Stopped || s.Deleted {
				l.state, l.server = "stopped", ""
			} else if s.Suspended {
				l.state, l.server = "suspended", ""
			}
			lines = append(lines, l)
		}
	}
	return cli.Table[line]{Singular: "program", Plural: "programs", Empty: "no programs yet; see iwx-programs(7)", Columns: []cli.Column[line]{
		{Name: "site", Value: func(l line) any { return l.domain }},
		{Name: "name", Value: func(l line) any { return l.Name }},
		{Name: "kind", Value: func(l line) any { return l.kind }},
		{Name: "copies", Value: func(l line) any { return l.copies }},
		{Name: "state", Value: func(l line) any { return l.state }},
		{Name: "server", Value: func(l line) any { return l.server }},
		{Name: "command", Value: func(l line) any { return queue.Join(l.Command) }, Truncate: true},
		{Name: "directory", Value: func(l line) any { return l.Directory }, Detail: true},
		{Name: "stop_timeout", Value: func(l line) any { return l.Grace() }, Detail: true},
	}}.Write(c, v.Output, lines)
}

// jobServerName returns the server that runs cron jobs and workers, or "" if none does.
func jobServerName(server *local.Server, members []cluster.Node) string {
	names := map[string]string{lb.ManagerID: server.Identity.Name}
	for i := range members {
		names[members[i].ID] = members[i].Name
	}
	return names[job.ReadLease(server.JobServer).Server]
}

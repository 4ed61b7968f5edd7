package sitetool

import (
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

type programSetVerb struct {
	programArgs
	Web         bool           `help:"Send the site's requests to this program, which listens on the port in the variable PORT."`
	Dir         string         `placeholder:"DIR" help:"Working directory, relative to the site's directory, or none for the document root, which is the default."`
	EnvFile     string         `placeholder:"FILE" help:"File with variables, relative to the site's directory, or none."`
	Static      []string       `placeholder:"[PATH=]DIR" sep:"none" help:"Directory that the web server serves itself at the URL path PATH, or none (repeatable)."`
	Copies      *int           `placeholder:"N" help:"Number of copies of a worker in the whole cluster (default: 1)."`
	StopTimeout *time.Duration `placeholder:"TIME" help:"Time to finish its work before it is killed (default: 1m)."`
	StopFirst   *bool          `negatable:"" help:"Stop the old release of a web application before starting the new one."`
	Publish     bool           `help:"Proceed even if visitors then get something that was protected."`
	Command     cli.Argv       `arg:"" optional:"" passthrough:"partial" complete:"command" help:"The command and its arguments, after -- (default: the current one)."`
}

// shellSyntax matches the assignment of a variable, and a whole command line in one argument.
var shellSyntax = input.Pattern(`^\w+=|^[^/]*\s|\s[^/]*$`)

// Run adds the program, or changes the settings that are given.
func (v *programSetVerb) Run(c *cli.Context, server *local.Server) error {
	if v.Copies != nil && *v.Copies < 1 || v.StopTimeout != nil && *v.StopTimeout < time.Second {
		return fault.New(fault.Usage, "--copies must be at least 1, and --stop-timeout at least 1s")
	}
	if len(v.Command) > 0 && shellSyntax().MatchString(v.Command[0]) {
		return fault.Hint(fault.New(fault.Usage, "%.100q is not the name of a program; the command does not go through a shell", v.Command[0]),
			"pass each argument separately, and set variables with --env-file or env: -- env NODE_ENV=production npm start")
	}
	err := v.edit(c, server, "set", func(p *plan.Plan, s *site.Site) error {
		p.Change.Publish = v.Publish
		if err := v.put(c, s); err != nil {
			return err
		}
		if err := s.CheckPrograms(); err != nil {
			return fault.Errorf("site %s: %w", s.Domain, err)
		}
		if application := s.WebApplication(); application == nil || application.Name != v.Name {
			return nil
		}
		return checkStatic(c, server, s)
	})
	if err != nil {
		return err
	}
	return v.awaitTrial(c, server)
}

// put adds the program to a site, or changes it there.
func (v *programSetVerb) put(c *cli.Context, s *site.Site) error {
	i, err := v.index(s)
	if err != nil && v.Command == nil {
		return fault.Hint(fault.New(fault.Usage, "missing command: site %s has no program %.50q yet", s.Domain, v.Name), "give the command after --")
	}
	if err != nil {
		i = len(s.Programs)
		s.Programs = append(s.Programs, site.Program{Name: v.Name, Copies: 1, StopTimeout: int(time.Minute / time.Second)})
	}
	p := &s.Programs[i]
	if v.Command != nil {
		if p.Web && !v.Web {
			return fault.Hint(fault.New(fault.Usage, "%s is the web application of %s", v.Name, s.Domain), "add --web, or give the worker another name")
		}
		p.Command = v.Command
	}
	if v.Web && !p.Web { // It replaces a redirect and a proxy, as they replace each other.
		p.Web, p.Stopped, p.Copies = true, false, 1
		s.Redirect, s.Proxy = "", ""
	}
	v.applyFlags(s, p)
	if p.Stopped {
		c.Notef("%s stays stopped: iwx-site program start %s %s", p, s.Domain, p.Name)
	}
	return nil
}

// applyFlags changes the settings whose flags are given.
func (v *programSetVerb) applyFlags(s *site.Site, p *site.Program) {
	if v.Dir == "none" {
		p.Directory = ""
	} else if v.Dir != "" {
		p.Directory = s.Relative(v.Dir)
	}
	if v.Copies != nil {
		p.Copies = *v.Copies
	}
	if v.StopTimeout != nil {
		p.StopTimeout = int(*v.StopTimeout / time.Second)
	}
	if v.StopFirst != nil {
		p.StopFirst = *v.StopFirst && p.Web
	}
	if v.EnvFile == "none" {
		p.EnvFile = ""
	} else if v.EnvFile != "" {
		p.EnvFile = s.Relative(v.EnvFile)
	}
	if slices.Equal(v.Static, []string{"none"}) {
		p.Static = nil
	} else if v.Static != nil {
		p.Static = lists.Map(v.Static, s.ParseStatic)
	}
}

// checkStatic fails if a static directory leads out of the site. It only warns of a missing one, which a build may create.
func checkStatic(c *cli.Context, server *local.Server, s *site.Site) error {
	for _, static := range s.WebApplication().StaticDirectories() {
		err := sitecheck.CheckStatic(server.Root, s, static)
		if err != nil && fault.CodeOf(err) == fault.Usage {
			return fault.Hint(fault.Errorf("site %s: %w", s.Domain, err), "replace the symlink, or choose another directory with --static")
		}
		if err != nil {
			c.Warnf("%s", fault.Message(err))
		}
	}
	return nil
}

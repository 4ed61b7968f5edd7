package sitetool

import (
	"cmp"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/job"
)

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

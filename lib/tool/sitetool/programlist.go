package sitetool

import (
	"cmp"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
)

type programListVerb struct {
	cli.Output
	Domain string `arg:"" optional:"" complete:"site" help:"The site's domain name."`
}

// Run lists the programs as they are configured, and with what the servers know about their runs.
func (v *programListVerb) Run(c *cli.Context, server *local.Server) error {
	rows, err := server.Store.Sites(c)
	if err != nil {
		return err
	}
	domain := ""
	if v.Domain != "" {
		one, err := sites.Find(c, server, v.Domain)
		if err != nil {
			return err
		}
		rows, domain = append(rows[:0], *one), one.Domain
	}
	members, err := server.Store.Members(c)
	if err != nil {
		return err
	}
	var runs map[[2]string]programRuns
	if slices.ContainsFunc(rows, func(row state.SiteRow) bool { return len(row.Programs) > 0 }) {
		runs, err = askRuns(c, server, domain)
		if err != nil {
			return err
		}
	}
	type line struct {
		site.Program
		domain, kind, state, server string
		copies                      any
		runs                        programRuns
	}
	var lines []line
	for _, s := range rows {
		for _, p := range s.Programs {
			p.Directory = cmp.Or(p.Directory, s.RelativeRoot())
			holder := jobServerName(server, &s.Site, members)
			l := line{p, s.Domain, "worker", "enabled", holder, max(1, p.Copies), runs[[2]string{s.Domain, p.Name}]}
			if p.Web {
				l.kind, l.server, l.copies = "web", "all", nil
			}
			if p.Web && s.ManagerOnly {
				l.server = server.Identity.Name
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
		{Name: "stop_first", Value: func(l line) any { return l.StopFirst }, Detail: true},
		{Name: "env_file", Value: func(l line) any { return l.EnvFile }, Detail: true},
		{Name: "static", Value: func(l line) any { return l.Static }, Detail: true},
		{Name: "running", Value: func(l line) any { return l.runs.running }},
		{Name: "result", Value: func(l line) any { return l.runs.result }, Truncate: true},
		{Name: "ended", Value: func(l line) any { return cli.Date(l.runs.ended) }, Detail: true},
	}}.Write(c, v.Output, lines)
}

// programRuns sums up the runs of a program on all servers.
type programRuns struct {
	running int    // copies of a worker, or servers with the web application
	result  string // of the run that has ended last
	ended   time.Time
}

// askRuns returns the runs of a site's programs, or with "" of all, by domain and name.
func askRuns(c *cli.Context, server *local.Server, domain string) (map[[2]string]programRuns, error) {
	states, missing, err := cascade.ProgramStates(c, server, domain)
	if missing != nil {
		c.Warnf("the columns running and result leave out these servers: %v", missing)
	}
	runs := map[[2]string]programRuns{}
	for _, one := range states {
		key := [2]string{one.Domain, one.Name}
		sum := runs[key]
		if one.Running {
			sum.running++
		}
		if one.Ended.After(sum.ended) {
			sum.result, sum.ended = one.Result, one.Ended
		}
		runs[key] = sum
	}
	return runs, err
}

// jobServerName returns the server that runs a site's cron jobs and workers, or "" if none does.
func jobServerName(server *local.Server, s *site.Site, members []cluster.Node) string {
	names := map[string]string{lb.ManagerID: server.Identity.Name}
	for i := range members {
		names[members[i].ID] = members[i].Name
	}
	return names[sitehost.JobServer(server, s)]
}

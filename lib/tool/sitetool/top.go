package sitetool

import (
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

type topVerb struct {
	cli.Output
	waitFlags
	Lines int `name:"limit" aliases:"lines" short:"n" default:"20" placeholder:"N" help:"Number of sites to show; 0 shows all that have processes."`
}

// Run lists the sites that take the most. If a server does not answer, it is named, and the exit code is 3.
func (v *topVerb) Run(c *cli.Context, server *local.Server) error {
	if v.Lines < 0 {
		return fault.New(fault.Usage, "-n %d is negative", v.Lines)
	}
	list, missing, err := logs.Usage(c, server, v.Within)
	if err != nil {
		return err
	}
	if v.Lines > 0 {
		list = list[:min(len(list), v.Lines)]
	}
	table := cli.Table[logs.SiteUsage]{Singular: "site", Plural: "sites", Empty: "no site has any running processes", Columns: []cli.Column[logs.SiteUsage]{
		{Name: "domain", Value: func(u logs.SiteUsage) any { return u.Site.Domain }},
		{Name: "user", Value: func(u logs.SiteUsage) any { return u.Site.User }},
		{Name: "cpu", Head: "CPU%", Value: func(u logs.SiteUsage) any { return u.CPU }},
		{Name: "memory", Value: func(u logs.SiteUsage) any { return cli.Bytes(u.Memory) }},
		{Name: "tasks", Value: func(u logs.SiteUsage) any { return u.Tasks }},
		{Name: "servers", Value: func(u logs.SiteUsage) any { return u.Servers }},
		{Name: "cpu_limit", Value: func(u logs.SiteUsage) any { return limit(u.Site.InForce.CPU) }, OmitIfEmpty: true},
		{Name: "memory_limit", Value: func(u logs.SiteUsage) any { return limit(cli.Bytes(u.Site.InForce.Memory)) }, OmitIfEmpty: true},
		{Name: "tasks_limit", Value: func(u logs.SiteUsage) any { return limit(u.Site.InForce.Tasks) }, OmitIfEmpty: true},
		{Name: "cache_hits", Head: "HIT%", Value: func(u logs.SiteUsage) any { return hitRate(u.Cache) }, OmitIfEmpty: true},
	}}
	if err := table.Write(c, v.Output, list); err != nil || len(missing) == 0 {
		return err
	}
	return fault.Hint(fault.New(fault.Unhealthy, "no usage data from %s", strings.Join(missing, ", ")), "iwx-node status")
}

// hitRate returns the percentage of requests that the page cache has answered, or nil if it has seen none.
func hitRate(c site.CacheCounts) any {
	if c.Hits+c.Misses <= 0 {
		return nil
	}
	return 100 * c.Hits / (c.Hits + c.Misses)
}

// limit returns a limit for a table, nil for none.
func limit[T ~int64](value T) any {
	if value == 0 {
		return nil
	}
	return value
}

package sitetool

import (
	"cmp"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
	"iwx/lib/tool/view"
)

type topVerb struct {
	cli.Output
	waitFlags
	Lines  int           `name:"limit" short:"n" default:"20" placeholder:"N" help:"Number of lines to show; 0 shows all."`
	Since  time.Duration `default:"10m" placeholder:"TIME" help:"With a domain, count the requests of this period."`
	By     string        `enum:"address,network,agent,path," default:"" placeholder:"KIND" help:"With a domain, list only address, network, agent or path."`
	Domain string        `arg:"" optional:"" complete:"site" help:"List the visitors and paths that cost this site most."`
}

// Run lists the sites that take the most. If a server does not answer, it is named, and the exit code is 3.
func (v *topVerb) Run(c *cli.Context, server *local.Server) error {
	if v.Domain != "" {
		return v.costs(c, server)
	}
	if v.By != "" {
		return fault.Hint(fault.New(fault.Usage, "--by needs a domain"), "iwx-site top example.org --by %s", v.By)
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
		{Name: "cpu_limit", Value: func(u logs.SiteUsage) any { return view.UnlessZero(u.Site.InForce.CPU) }, OmitIfEmpty: true},
		{Name: "memory_limit", Value: func(u logs.SiteUsage) any { return view.UnlessZero(cli.Bytes(u.Site.InForce.Memory)) }, OmitIfEmpty: true},
		{Name: "tasks_limit", Value: func(u logs.SiteUsage) any { return view.UnlessZero(u.Site.InForce.Tasks) }, OmitIfEmpty: true},
		{Name: "cache_hits", Head: "HIT%", Value: func(u logs.SiteUsage) any { return hitRate(u.Cache) }, OmitIfEmpty: true},
	}}
	if err := table.Write(c, v.Output, list); err != nil || len(missing) == 0 {
		return err
	}
	return fault.Hint(fault.New(fault.Unhealthy, "no usage data from %s", strings.Join(missing, ", ")), "iwx-node status")
}

// costs lists what has kept one site busy, from the access logs of all servers. The kinds share the lines.
func (v *topVerb) costs(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	takenOver, err := server.Store.TakenOver(c, row.Domain)
	if err != nil {
		return err
	}
	request := weblog.CostRequest{Domain: row.Domain, Within: min(v.Since, wait.Ago(takenOver, c.Now()))}
	answers, missing, err := logs.AskAll(c, server, weblog.CostService, request, v.Within, func(a weblog.Costs) string { return a.Error })
	if err != nil {
		return err
	}
	var all []weblog.Cost
	for _, a := range answers {
		all = append(all, lists.Filter(a.List, func(one weblog.Cost) bool { return v.By == "" || one.Kind == v.By || one.Kind == "total" })...)
	}
	each := cmp.Or(v.Lines, weblog.MaxCosts)
	if v.By == "" && v.Lines > 0 {
		each = max(1, each/len(weblog.CostKinds()))
	}
	list, total := weblog.SumCosts(all, each)
	share := func(one weblog.Cost) any {
		if total.Millis == 0 {
			return 100 * one.Requests / max(1, total.Requests)
		}
		return 100 * one.Millis / total.Millis
	}
	table := cli.Table[weblog.Cost]{Singular: "cost", Plural: "costs", Empty: "no requests in the last " + human.Duration(v.Since), Columns: []cli.Column[weblog.Cost]{
		{Name: "kind", Value: func(one weblog.Cost) any { return one.Kind }},
		{Name: "percent", Head: "TIME%", Value: share},
		{Name: "seconds", Value: func(one weblog.Cost) any { return (one.Millis + 500) / 1000 }},
		{Name: "requests", Value: func(one weblog.Cost) any { return one.Requests }},
		{Name: "errors", Value: func(one weblog.Cost) any { return one.Errors }},
		{Name: "value", Value: func(one weblog.Cost) any { return one.Value }},
	}}
	if err := table.Write(c, v.Output, list); err != nil {
		return err
	}
	return fault.Hint(missing, "iwx-node status")
}

// hitRate returns the percentage of requests that the page cache has answered, or nil if it has seen none.
func hitRate(c site.CacheCounts) any {
	if c.Hits+c.Misses <= 0 {
		return nil
	}
	return 100 * c.Hits / (c.Hits + c.Misses)
}

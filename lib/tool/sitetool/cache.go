package sitetool

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/site/pagecache"
	"iwx/lib/site/unit"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type cacheVerbs struct {
	Status cacheStatusVerb `cmd:"" journal:"no" help:"Show a site's hit rate, and why requests miss the cache."`
	Purge  cachePurgeVerb  `cmd:"" help:"Empty a site's page cache on all servers, without restarting its PHP."`
}

type cachePurgeVerb struct {
	waitFlags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run asks every server directly, so it also works while a queue is halted or paused.
func (v *cachePurgeVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := findCached(c, server, v.Domain)
	if err != nil {
		return err
	}
	answers, missing, err := askCaches(c, server, unit.CacheRequest{Purge: []string{row.Key()}}, v.Within)
	if err != nil {
		return err
	}
	if len(answers) > 0 {
		c.Notef("emptied the page cache of %s on %s", row.Domain, human.Count(len(answers), "server", "servers"))
	}
	return fault.Hint(missing, "to empty it there too, through the queue: iwx-site purge %s", row.Domain)
}

func findCached(c *cli.Context, server *local.Server, domain string) (*state.SiteRow, error) {
	row, err := sites.Find(c, server, domain)
	if err != nil {
		return nil, err
	}
	return row, checkCached(&row.Spec)
}

func askCaches(c *cli.Context, server *local.Server, r unit.CacheRequest, limit time.Duration) (answers []unit.CacheAnswer, missing, err error) {
	return logs.AskAll(c, server, unit.CacheService, r, limit, func(a unit.CacheAnswer) string {
		if a.Stopped && r.Status != "" {
			return "its page cache is not running"
		}
		return a.Error
	})
}

type cacheStatusVerb struct {
	cli.Output
	waitFlags
	Lines  int    `name:"limit" short:"n" default:"10" placeholder:"N" help:"Number of reasons to show; 0 shows all."`
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run lists the hits and the commonest reasons for a miss. If a server does not answer, it is named, and the exit code is 3.
func (v *cacheStatusVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := findCached(c, server, v.Domain)
	if err != nil && (row == nil || row.Suspended || !row.UsesVarnish()) { // Refusals are counted without a cache too.
		return err
	}
	answers, missing, err := askCaches(c, server, unit.CacheRequest{Status: row.Key()}, v.Within)
	if err != nil {
		return err
	}
	sum, counts := sumCaches(answers)
	reasons := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b)) })
	if v.Lines > 0 {
		reasons = reasons[:min(len(reasons), v.Lines)]
	}
	if counts["hit"] = sum.Hits; sum != (site.CacheCounts{}) {
		reasons = slices.Insert(reasons, 0, "hit")
	}
	table := cli.Table[string]{Singular: "result", Plural: "results", Empty: "no recent requests", Columns: []cli.Column[string]{
		{Name: "result", Value: func(reason string) any { return reason }},
		{Name: "requests", Value: func(reason string) any { return counts[reason] }},
		{Name: "percent", Head: "%", Value: func(reason string) any { return 100 * counts[reason] / max(1, sum.Hits+sum.Misses) }},
		{Name: "setting", Value: func(reason string) any { flags, _ := pagecache.Advice(reason); return flags }, OmitIfEmpty: true},
		{Name: "if", Value: func(reason string) any { _, condition := pagecache.Advice(reason); return condition }, OmitIfEmpty: true, Wrap: true},
	}}
	if err := table.Write(c, v.Output, reasons); err != nil {
		return err
	}
	if slices.ContainsFunc(answers, func(a unit.CacheAnswer) bool { return a.Shielded }) {
		c.Notef("the shield of %s is up; to see who causes the load: iwx-site top %[1]s", row.Domain)
	}
	return fault.Hint(missing, "iwx-site check")
}

func sumCaches(answers []unit.CacheAnswer) (sum site.CacheCounts, reasons map[string]int64) {
	reasons = map[string]int64{}
	for _, a := range answers {
		sum = sum.Plus(a.Counts)
		for reason, n := range a.Reasons {
			reasons[reason] += n
		}
	}
	return sum, reasons
}

// noteIdleCache says so if a site has a page cache that hardly any request hits.
func noteIdleCache(c *cli.Context, server *local.Server, domain string) {
	const enough = 20 // requests
	if row, err := findCached(c, server, domain); err == nil {
		answers, _, _ := askCaches(c, server, unit.CacheRequest{Status: row.Key()}, 2*time.Second)
		if sum, _ := sumCaches(answers); sum.Misses >= enough && 10*sum.Hits < sum.Misses {
			c.Notef("only %d of the last %d requests hit the page cache; to see why: iwx-site cache status %s", sum.Hits, sum.Hits+sum.Misses, domain)
		}
	}
}

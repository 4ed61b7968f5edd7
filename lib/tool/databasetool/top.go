package databasetool

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/local"
)

type topVerb struct{ cli.Output }

// usage is what the databases of one site use.
type usage struct {
	domain  string
	cpu     time.Duration
	queries []database.Query // the oldest first
	size    int64
}

func (u *usage) oldest() (q database.Query) {
	if u.queries != nil {
		q = u.queries[0]
	}
	return q
}

// Run lists the sites with the longest running queries first, and then those with the most CPU time.
func (v *topVerb) Run(c *cli.Context, server *local.Server) error {
	list, err := database.Sites(c, server.Store)
	if err != nil {
		return err
	}
	databases, err := database.Open(c, server)
	if err != nil {
		return err
	}
	queries, err := databases.Queries(c)
	if err != nil {
		return err
	}
	sizes, err := database.Sizes(c, server, database.Names(list))
	if err != nil {
		return err
	}
	bySite, times, owners := map[string]*usage{}, databases.CPUTimes(c), database.Accounts(list)
	for _, of := range list {
		bySite[of.Site.Domain] = cmp.Or(bySite[of.Site.Domain], &usage{domain: of.Site.Domain})
		bySite[of.Site.Domain].size += sizes[of.Name]
	}
	for account, of := range owners {
		bySite[of.Site.Domain].cpu += times[account]
	}
	for _, q := range queries {
		if of := owners[q.Account]; of != nil {
			bySite[of.Site.Domain].queries = append(bySite[of.Site.Domain].queries, q)
		}
	}
	rows := slices.SortedFunc(maps.Values(bySite), func(a, b *usage) int {
		return cmp.Or(cmp.Compare(b.oldest().Running, a.oldest().Running), cmp.Compare(b.cpu, a.cpu), strings.Compare(a.domain, b.domain))
	})
	return cli.Table[*usage]{Singular: "site", Plural: "sites", Empty: "no databases yet: iwx-database add DOMAIN NAME", Columns: []cli.Column[*usage]{
		{Name: "site", Value: func(u *usage) any { return u.domain }},
		{Name: "cpu", Head: "CPU", Value: func(u *usage) any { return map[bool]any{true: u.cpu.Round(time.Millisecond)}[times != nil] }},
		{Name: "size", Value: func(u *usage) any { return cli.Bytes(u.size) }},
		{Name: "queries", Value: func(u *usage) any { return len(u.queries) }},
		{Name: "longest", Value: func(u *usage) any { return map[bool]any{true: u.oldest().Running}[u.queries != nil] }},
		{Name: "query", Value: func(u *usage) any { return strings.Join(strings.Fields(u.oldest().Text), " ") }, Truncate: true},
	}}.Write(c, v.Output, rows)
}

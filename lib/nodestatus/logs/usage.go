package logs

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/site/weblog"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// maxUsages is how many users a server reports, the busiest first. They fit into one page.
const maxUsages = 500

// measure answers a request for the usage of sites.
func measure(ctx context.Context, s *local.Server, now time.Time) (*weblog.Page, error) {
	sites, err := s.Store.SiteOutlines(ctx)
	if err != nil {
		return nil, err
	}
	uids := lists.Set(lists.Map(sites, func(spec site.Spec) uint32 { return spec.UID }))
	list, err := unit.On(s.Root, nil).Measure(ctx, func(uid uint32) bool { return uids[uid] })
	if err != nil {
		return nil, err
	}
	slices.SortFunc(list, busiestFirst)
	text, err := json.Marshal(list[:min(len(list), maxUsages)])
	return &weblog.Page{Lines: []weblog.Line{{At: now.UnixMilli(), Text: string(text)}}}, err
}

func busiestFirst(a, b unit.Usage) int {
	return cmp.Or(cmp.Compare(b.CPU, a.CPU), cmp.Compare(b.Memory, a.Memory), cmp.Compare(a.UID, b.UID))
}

// SiteUsage is what a site takes on all servers together.
type SiteUsage struct {
	unit.Usage
	Site    *state.SiteRow
	Servers []string // on which it has processes
}

// Usage measures for a second what the sites take, and returns those with processes, the busiest first. missing
// names the servers that have not answered within limit, or whose version cannot measure.
func Usage(ctx context.Context, server *local.Server, limit time.Duration) (list []SiteUsage, missing []string, err error) {
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, nil, err
	}
	r, err := Open(ctx, server, weblog.Request{Usage: true})
	if err != nil {
		return nil, nil, err
	}
	defer r.Close()
	lines, _, err := r.Begin(limit)
	if err != nil {
		return nil, nil, err
	}
	slices.SortFunc(lines, func(a, b Line) int { return cmp.Compare(a.Server, b.Server) })
	missing, sums := r.Servers(), map[uint32]SiteUsage{}
	for _, line := range lines {
		var usages []unit.Usage
		if json.Unmarshal([]byte(line.Text), &usages) != nil {
			continue
		}
		missing = slices.DeleteFunc(missing, func(name string) bool { return name == line.Server })
		for _, u := range usages {
			sum := sums[u.UID]
			sum.Usage = unit.Usage{UID: u.UID, CPU: sum.CPU + u.CPU, Memory: sum.Memory + u.Memory, Tasks: sum.Tasks + u.Tasks, Cache: sum.Cache.Plus(u.Cache)}
			sum.Servers = append(sum.Servers, line.Server)
			sums[u.UID] = sum
		}
	}
	for i := range rows {
		if sum, found := sums[rows[i].UID]; found && !rows[i].Deleted {
			delete(sums, rows[i].UID) // once for all sites of the user
			sum.Site = &rows[i]
			list = append(list, sum)
		}
	}
	slices.SortFunc(list, func(a, b SiteUsage) int { return busiestFirst(a.Usage, b.Usage) })
	return list, missing, nil
}

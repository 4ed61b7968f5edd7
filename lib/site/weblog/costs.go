package weblog

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// CostService is the name of ReadCosts in the servers' channels.
const CostService = "costs"

// CostRequest asks who has caused the recent requests of a site.
type CostRequest struct {
	Domain string        `json:"domain"`
	Within time.Duration `json:"within"`
}

// Cost is what the requests with one address, network, user agent or path have cost.
type Cost struct {
	Kind     string `json:"kind"` // one of CostKinds, or "total"
	Value    string `json:"value"`
	Requests int64  `json:"requests"`
	Millis   int64  `json:"millis"`
	Errors   int64  `json:"errors"` // with a status of 400 or more
}

// CostKinds returns the ways to group requests.
func CostKinds() []string { return []string{"address", "network", "agent", "path"} }

// Costs is the answer to a CostRequest.
type Costs struct {
	Error string `json:"error,omitempty"`
	List  []Cost `json:"list,omitempty"`
}

// The limits of ReadCosts.
const (
	MaxCosts   = 500    // of each kind in an answer
	maxTracked = 50000  // of each kind while it counts; beyond that, the cheaper half is dropped
	maxMillis  = 10_000 // that a request counts for, since a slow download costs little
)

// combined matches a line of the combined log format: the client, the path, the status and the user agent.
var combined = input.Pattern(`^(\S+) .*?\] "(?:\S+ ([^ ?]*))?(?:[^"\\]|\\.)*" (\d+) \S+ "(?:[^"\\]|\\.)*" "(.*)"$`)

// cutExtras splits a line after the combined log format. Lines from earlier versions have nothing there.
func cutExtras(text string) (line string, extras []string) {
	end := strings.LastIndexByte(text, '"') + 1
	if extras = strings.Fields(text[end:]); end == 0 || len(extras) != 2 {
		return text, nil
	}
	return text[:end], extras
}

// ReadCosts adds up the recent requests of a site in the logs of this server.
func ReadCosts(ctx context.Context, root string, r CostRequest, now time.Time) (costs Costs) {
	tables, since := map[string]map[string]*Cost{}, now.Add(-r.Within).UnixMilli()
	count := func(text, domain string) (Line, bool) {
		line, ours := parseRequest(text, domain)
		if !ours || line.At < since || isComparison(line.Text) {
			return line, false
		}
		found := combined().FindStringSubmatch(line.Text)
		if found == nil {
			return line, false
		}
		one := Cost{Requests: 1}
		if found[3] >= "400" {
			one.Errors = 1
		}
		if _, extras := cutExtras(text); extras != nil {
			one.Millis, _ = strconv.ParseInt(strings.Replace(extras[0], ".", "", 1), 10, 64) // nginx has seconds, with three decimals
			one.Millis, found[1] = min(one.Millis, maxMillis), cmp.Or(strings.Trim(extras[1], "-"), found[1])
		}
		addr, _ := netip.ParseAddr(found[1])
		network, _ := addr.Unmap().Prefix(map[bool]int{true: 24, false: 48}[addr.Unmap().Is4()])
		for _, one.Kind = range append(CostKinds(), "total") {
			one.Value = map[string]string{"address": found[1], "network": network.String(), "agent": found[4], "path": found[2]}[one.Kind]
			add(tables, one)
		}
		return line, false
	}
	for _, web := range host.FamilyOf(root).Web {
		l := log{path: filepath.Join("/", root, filepath.Dir(web.ErrorLog), Name), parse: count}
		if _, err := l.each(ctx, l.earliest(), r.Domain, nil); err != nil {
			return Costs{Error: err.Error()}
		}
	}
	for _, table := range tables {
		costs.List = append(costs.List, dearest(table, MaxCosts)...)
	}
	return costs
}

func add(tables map[string]map[string]*Cost, one Cost) {
	one.Value = fault.Shorten(one.Value, 200)
	table := tables[one.Kind]
	if table[one.Value] == nil && (table == nil || len(table) >= maxTracked) {
		kept := dearest(table, maxTracked/2)
		table = map[string]*Cost{}
		for i := range kept {
			table[kept[i].Value] = &kept[i]
		}
		tables[one.Kind] = table
	}
	if sum := table[one.Value]; sum != nil {
		sum.Requests, sum.Millis, sum.Errors = sum.Requests+one.Requests, sum.Millis+one.Millis, sum.Errors+one.Errors
	} else {
		one.Value = strings.Clone(one.Value)
		table[one.Value] = &one
	}
}

// dearest returns up to n costs, the highest first.
func dearest(table map[string]*Cost, n int) (list []Cost) {
	sorted := slices.SortedFunc(maps.Values(table), func(a, b *Cost) int {
		return cmp.Or(cmp.Compare(b.Millis, a.Millis), cmp.Compare(b.Requests, a.Requests), cmp.Compare(a.Value, b.Value))
	})
	return lists.Map(sorted[:min(n, len(sorted))], func(c *Cost) Cost { return *c })
}

// SumCosts adds up the costs of several servers, and returns the n highest of each kind, and the total.
func SumCosts(all []Cost, n int) (list []Cost, total Cost) {
	tables := map[string]map[string]*Cost{}
	for _, one := range all {
		add(tables, one)
	}
	for _, kind := range CostKinds() {
		list = append(list, dearest(tables[kind], n)...)
	}
	return list, *cmp.Or(tables["total"][""], &Cost{})
}

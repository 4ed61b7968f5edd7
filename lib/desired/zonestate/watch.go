package zonestate

import (
	"context"
	"net/netip"
	"slices"

	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// A Watch compares the answers for the names of sites and mail domains before and after a change. It never makes the
// change fail: if it cannot compare, it says so. A nil Watch reports nothing.
type Watch struct {
	server   *local.Server
	cluster  *desired.Cluster
	defaults *dns.Defaults

	domains []string // nil for all
	before  []dns.Finding
	err     error // why before is unknown
	ignored func(dns.Finding) bool
}

// WatchNames notes the answers that depend on some domains. Call it before the state changes, and Report afterwards.
func WatchNames(ctx context.Context, server *local.Server, domains ...string) *Watch {
	return WatchWith(ctx, server, nil, nil, domains...)
}

// WatchWith is WatchNames for a caller that has read the cluster already.
func WatchWith(ctx context.Context, server *local.Server, c *desired.Cluster, defaults *dns.Defaults, domains ...string) *Watch {
	if len(domains) == 0 || !Serves(server) {
		return nil
	}
	w := &Watch{server: server, cluster: c, defaults: defaults}
	if c == nil {
		w.err = w.load(ctx)
	}
	if w.err == nil {
		w.domains, w.err = withDependents(ctx, server.Store, domains)
	}
	if w.err == nil {
		w.begin(ctx)
	}
	return w
}

// load reads the cluster as it is now.
func (w *Watch) load(ctx context.Context) (err error) {
	if w.cluster, err = desired.Load(ctx, w.server); err != nil {
		return err
	}
	w.defaults, err = Defaults(ctx, w.server, w.cluster)
	return err
}

func (w *Watch) begin(ctx context.Context) {
	w.before, w.err = w.review(ctx)
}

// review returns the present findings. It also remembers the cluster's addresses, since any record that names one
// is written under a Watch.
func (w *Watch) review(ctx context.Context) ([]dns.Finding, error) {
	remembered, err := w.server.Store.ClusterAddresses(ctx)
	if err != nil {
		return nil, err
	}
	isNew := func(address netip.Addr) bool { return !slices.Contains(remembered, address) }
	if added := lists.Filter(presentAddresses(w.cluster, w.defaults), isNew); added != nil {
		if err := w.server.Store.RememberAddresses(ctx, added); err != nil {
			return nil, err
		}
	}
	return review(ctx, w.server, w.cluster, w.defaults, w.domains, true)
}

// Ignore has Report leave out the findings that which accepts.
func (w *Watch) Ignore(which func(dns.Finding) bool) {
	if w != nil {
		w.ignored = which
	}
}

// Report warns of each answer that has become worse, and of the findings that also accepts, which may be nil. It returns
// their number.
func (w *Watch) Report(ctx context.Context, also func(dns.Finding) bool) int {
	if w == nil || ctx.Err() != nil {
		return 0
	}
	if w.err != nil {
		w.warnUnchecked(w.err)
		return 0
	}
	after, err := w.review(ctx)
	if err != nil {
		w.warnUnchecked(err)
		return 0
	}
	isWorse := lists.Set(dns.Worse(w.before, after))
	found := lists.Filter(after, func(f dns.Finding) bool { return isWorse[f] || also != nil && also(f) })
	if w.ignored != nil {
		found = slices.DeleteFunc(found, w.ignored)
	}
	w.print(found)
	return len(found)
}

func (w *Watch) warnUnchecked(err error) {
	w.server.Warnf("cannot check what the zones answer: %s", fault.Message(err))
	w.server.Hint("iwx-dns check")
}

// print explains the first findings, and only names the rest.
func (w *Watch) print(found []dns.Finding) {
	const mostExplained, mostNamed = 10, 100
	for _, f := range found[:min(len(found), mostExplained)] {
		w.server.Warnf("%s", f.Detail)
		w.server.Hint(f.Hint)
	}
	if len(found) > mostExplained {
		names := lists.Map(found[mostExplained:], func(f dns.Finding) string { return f.Domain })
		w.server.Warnf("these names are affected too: %s", human.JoinAtMost(lists.Unique(names), mostNamed))
		w.server.Hint("iwx-dns check")
	}
}

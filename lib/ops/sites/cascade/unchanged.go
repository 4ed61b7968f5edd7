package cascade

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// reportLimit is how long a server may take to check its sites.
const reportLimit = 2 * time.Minute

// Unchanged is Await for a command that has found these sites as it wants them in the manager's state. That says nothing
// about the servers: the earlier change may still be queued, may have been skipped, or may not be loaded yet. So if the
// flags ask to wait, it waits for that change and then has the servers check themselves. It queues nothing.
func Unchanged(ctx context.Context, editor *sites.Editor, w await.Flags, domains ...string) error {
	server, asked, entries := editor.Server, lists.Set(domains), map[uint64]bool{}
	rows, err := server.Store.Sites(ctx)
	for i := range rows {
		if asked[rows[i].Domain] {
			entries[rows[i].Seq] = true
		}
	}
	if err != nil || len(entries) == 0 {
		return err
	}
	if w.Wanted() {
		editor.Unlock()
	}
	last, took, limit := slices.Max(slices.Collect(maps.Keys(entries))), wait.Stopwatch(), cmp.Or(w.Timeout, local.Forever)
	if err := w.Settle(ctx, server, last, sites.Baseline()); err != nil || !w.Wanted() {
		return err
	}
	voids, err := server.Store.Voids(ctx, 0, last)
	if err != nil {
		return err
	}
	voids = lists.Filter(voids, func(v state.Void) bool { return entries[v.Seq] })
	servers, err := sitecheck.Named(ctx, server, nil)
	if err != nil {
		return err
	}
	return wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
		answers, err := sitecheck.Ask(ctx, server, servers, min(max(limit-took(), time.Second), reportLimit))
		var pending []string
		for _, a := range answers {
			if why := a.WhyOutdated(asked, a.Node != nil && await.VoidOf(voids, a.Node.ID) != nil); why != "" {
				return false, fault.Hint(fault.New(fault.Unhealthy, "%s is not up to date: %s", a.Server, why), "iwx-site sync %s --wait", a.Server)
			}
			if a.Report != nil && a.Report.Reloading {
				pending = append(pending, a.Server)
			}
		}
		switch names := human.JoinAtMost(pending, 5); {
		case pending == nil:
			return true, err
		case !server.QueueDaemon().Runs():
			err = fault.Hint(fault.New(fault.Unhealthy, "the web server on %s has not been reloaded: iwx-queued is not running here", names), "%s", server.QueueDaemon().Hint())
		case took() >= limit:
			err = fault.New(fault.TimedOut, "timed out after %s: the web server on %s has not been reloaded yet", human.Duration(limit), names)
		}
		return false, err
	})
}

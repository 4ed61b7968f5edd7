package upkeep

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/filewatch"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

const (
	// rejectedEvery is how often a rejected configuration is tested again. The cause may be in any file.
	rejectedEvery = 10 * time.Second

	// restFactor is how many times the duration of a review passes before the next, since a web server needs seconds to
	// read thousands of sites.
	restFactor = 10
)

// BlockWatcher finds the virtual hosts that the balancer's visitors cannot reach.
type BlockWatcher struct {
	Server   *local.Server
	Arrivals func() []netip.AddrPort // see desired.Cluster.Arrivals

	sources  []string // of the last review
	stamp    string   // of its arrivals and its sources
	rejected bool     // its configuration was
	ended    time.Time
	took     time.Duration

	watch        *filewatch.Watcher // of the sources; nil before the first review
	sourcesStamp string
	stamped      time.Time // when sourcesStamp was taken
}

// Find implements board.Find. It reviews the web server's configuration if that or the balancer has changed.
func (w *BlockWatcher) Find(ctx context.Context, last []condition.Condition) ([]condition.Condition, error) {
	arrivals := w.Arrivals()
	if len(arrivals) == 0 {
		w.stamp = ""
		return nil, nil
	}
	began, stamp := w.Server.Now(), w.stampOf(arrivals)
	rested := wait.Since(w.ended, began)
	due := stamp != w.stamp || w.rejected && rested >= rejectedEvery
	if !due || rested < restFactor*w.took {
		return last, nil
	}

	all, isStable := ReviewBlocks(ctx, w.Server, arrivals)
	if !isStable {
		return last, nil
	}
	w.ended = w.Server.Now()
	w.took = wait.Since(began, w.ended)
	w.stamped = time.Time{} // An event may still be on its way.
	if ctx.Err() != nil || w.stampOf(arrivals) != stamp {
		return last, nil // The review may have seen half of a change.
	}
	// With other sources, the stamp no longer matches, so the next call reviews again and knows that they were stable.
	w.sources, w.stamp, w.rejected = all.Sources, stamp, all.Rejected
	if w.watch == nil {
		w.watch = filewatch.New()
		context.AfterFunc(ctx, w.watch.Close)
	}
	w.watch.Add(w.sources...)
	w.stamped = time.Time{}
	return lists.Map(all.Faults, blockCondition), nil
}

// ReviewBlocks reviews the web servers that are in use. isStable is false if iwx was changing one of them meanwhile.
func ReviewBlocks(ctx context.Context, s *local.Server, arrivals []netip.AddrPort) (all vhost.Review, isStable bool) {
	for _, web := range vhost.Find(s.Root) {
		if !web.Installed() || web.IsSpare(ctx) {
			continue
		}
		if web.IsChanging() {
			return vhost.Review{}, false
		}
		review := web.Review(ctx, s.Identity.Address, arrivals)
		if web.IsChanging() {
			return vhost.Review{}, false
		}
		all.Faults = append(all.Faults, review.Faults...)
		all.Sources = append(all.Sources, review.Sources...)
		all.Rejected = all.Rejected || review.Rejected
	}
	all.Faults = site.LimitBlockFaults(all.Faults)
	return all, true
}

// stampOf returns a text that changes with the arrivals, and with each source of the last review.
func (w *BlockWatcher) stampOf(arrivals []netip.AddrPort) string {
	now := w.Server.Now()
	changed := w.watch != nil && w.watch.Changed()
	if changed {
		w.watch.Add(w.sources...) // A file may have been replaced.
	}
	if changed || wait.Since(w.stamped, now) >= daemon.SafetyNet {
		var text strings.Builder
		for _, path := range w.sources {
			fmt.Fprintln(&text, path, atomicfile.Stamp(path))
		}
		w.sourcesStamp, w.stamped = text.String(), now
	}
	return fmt.Sprintln(arrivals) + w.sourcesStamp
}

func blockCondition(f site.BlockFault) condition.Condition {
	return condition.Condition{
		Kind: condition.KindVirtualHost, Item: f.Block, State: f.State, Severity: condition.Warning, Detail: f.Detail,
		Hint: "on {nodes}, " + f.Block + ": " + f.Change,
	}
}

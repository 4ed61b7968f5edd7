package upkeep

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"iwx/lib/converge"
	"iwx/lib/lb/endpoint"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/site"
	"iwx/lib/site/siteitem"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/filewatch"
	"iwx/lib/sys/wait"
)

const (
	// rejectedEvery is how often a rejected configuration is tested again. The cause may be in any file.
	rejectedEvery = 10 * time.Second

	// restFactor is how many times the duration of a review passes before the next, since a web server needs seconds to
	// read thousands of sites.
	restFactor = 10
)

// BlockWatcher finds the virtual hosts that behave differently behind the balancer. It keeps them in the file
// BlockFaults, from which the status and a node's report take them.
type BlockWatcher struct {
	Server  *local.Server
	Log     *slog.Logger
	Keeper  *converge.Keeper
	Changed func() // is called when the file has changed; may be nil

	sources  []string // of the last review
	stamp    string   // of its front and its sources
	rejected bool     // its configuration was
	ended    time.Time
	took     time.Duration

	watch        *filewatch.Watcher // of the sources; nil before the first review
	sourcesStamp string
	stamped      time.Time // when sourcesStamp was taken
}

// Check reviews the web server's configuration if that or the balancer has changed.
func (w *BlockWatcher) Check(ctx context.Context) error {
	front := w.front()
	if !front.HTTP && !front.HTTPFails && !front.HTTPS.IsValid() {
		w.stamp = ""
		return w.record(nil)
	}
	began, stamp := w.Server.Now(), w.stampOf(front)
	rested := wait.Since(w.ended, began)
	due := stamp != w.stamp || w.rejected && rested >= rejectedEvery
	if !due || rested < restFactor*w.took {
		return nil
	}

	var all vhost.Review
	for _, web := range vhost.Find(w.Server.Root) {
		if !web.Installed() || web.IsSpare(ctx) {
			continue
		}
		if web.IsChanging() {
			return nil
		}
		review := web.Review(ctx, front)
		if web.IsChanging() {
			return nil
		}
		all.Faults = append(all.Faults, review.Faults...)
		all.Sources = append(all.Sources, review.Sources...)
		all.Rejected = all.Rejected || review.Rejected
	}
	w.ended = w.Server.Now()
	w.took = wait.Since(began, w.ended)
	w.stamped = time.Time{} // An event may still be on its way.
	if ctx.Err() != nil || w.stampOf(front) != stamp {
		return nil // The review may have seen half of a change.
	}
	// With other sources, the stamp no longer matches, so the next call reviews again and knows that they were stable.
	w.sources, w.stamp, w.rejected = all.Sources, stamp, all.Rejected
	if w.watch == nil {
		w.watch = filewatch.New()
		context.AfterFunc(ctx, w.watch.Close)
	}
	w.watch.Add(w.sources...)
	w.stamped = time.Time{}
	return w.record(all.Faults)
}

// front describes the balancer by this server's profile. It leaves out an item that has not been tried yet.
func (w *BlockWatcher) front() vhost.Front {
	front := vhost.Front{Name: "the manager", Server: w.Server.Identity.Address}
	status := w.Keeper.Status()
	for _, item := range w.Keeper.Desired() {
		if item.Kind == endpoint.Kind {
			front.Name = "the balancer"
		}
		var spec siteitem.ClientAddress
		if item.Kind != siteitem.KindClientAddress || item.Decode(&spec) != nil || len(spec.Balancers) == 0 {
			continue
		}
		state := converge.StateOK
		for _, result := range status.Unapplied([]converge.Item{item}, func(string) bool { return true }) {
			if !result.Removal {
				state = result.State
			}
		}
		switch {
		case item.Name == "http" && state == converge.StateOK:
			front.Balancers, front.HTTP = spec.Balancers, true
		case item.Name == "http" && state == converge.StateFailed:
			front.HTTPFails = true
		case item.Name == "https" && state != converge.StatePending:
			front.Balancers, front.HTTPS = spec.Balancers, spec.Listen
		}
	}
	return front
}

// stampOf returns a text that changes with the front, and with each source of the last review.
func (w *BlockWatcher) stampOf(front vhost.Front) string {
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
	return fmt.Sprintln(front) + w.sourcesStamp
}

// record stores the faults, unless the file has them already.
func (w *BlockWatcher) record(faults []site.BlockFault) error {
	faults = site.LimitBlockFaults(faults)
	known := nodestatus.BlockFaults(w.Server.Paths)
	if slices.Equal(faults, known) {
		return nil
	}
	for _, f := range faults {
		if !slices.Contains(known, f) {
			w.Log.Warn("a virtual host behaves differently behind the balancer", "host", f.Block, "state", f.State, "change", f.Change)
		}
	}
	if w.Changed != nil {
		defer w.Changed()
	}
	if len(faults) == 0 {
		return atomicfile.Remove(w.Server.BlockFaults)
	}
	return atomicfile.WriteJSON(w.Server.BlockFaults, faults)
}

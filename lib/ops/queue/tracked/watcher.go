package tracked

import (
	"context"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// The longest times between two looks at the files, in case the kernel has not reported a change or cannot.
const (
	lookEvery      = 10 * time.Minute
	blindLookEvery = 10 * time.Second
)

// watcher is what the watchers of the manager and of a node have in common. It knows when to look at the files again.
type watcher struct {
	set     *Set
	scanner *install.Scanner
	notify  notifier

	logEnd     uint64 // when the stamp was last read
	logStamp   string
	notesStamp string

	isDue     bool
	sinceLook func() time.Duration
	lookTook  time.Duration
	failure   error // of the last look
}

// refresh loads the set again if it has changed. logEnd is the number of the log's last record.
func (w *watcher) refresh(ctx context.Context, server *local.Server, logEnd uint64) error {
	stamp := w.logStamp
	if w.set == nil || logEnd != w.logEnd {
		var err error
		if stamp, err = server.Store.RevisionsStamp(ctx); err != nil {
			return err
		}
	}
	notesStamp := w.notesStamp
	if w.set == nil || len(w.set.Rules) > 0 {
		notesStamp = atomicfile.Stamp(notesFile(server))
	}
	if w.set == nil || stamp != w.logStamp || notesStamp != w.notesStamp {
		set, err := Load(ctx, server)
		if err != nil {
			return err
		}
		w.set, w.sinceLook = set, nil
	}
	w.logEnd, w.logStamp, w.notesStamp = logEnd, stamp, notesStamp
	return nil
}

// mustLook reports whether the files may have changed since the last look. Files that change all the time get at most a
// tenth of a processor.
func (w *watcher) mustLook() bool {
	w.isDue = w.notify.hasEvents() || w.isDue
	if w.sinceLook == nil {
		return true
	}
	since := w.sinceLook()
	if w.failure != nil {
		return since > max(10*w.lookTook, 3*time.Second)
	}
	return w.isDue && since > 10*w.lookTook || since > lookEvery || w.notify.isBlind && since > blindLookEvery
}

// look calls compare, which returns the directories and links that it has seen, and watches those. It sets failure, and
// only returns an error if ctx has ended.
func (w *watcher) look(ctx context.Context, compare func() (seen []string, err error)) error {
	took := wait.Stopwatch()
	seen, err := input.Wait(ctx, func() ([]string, error) {
		if err := w.createScanner(ctx); err != nil {
			return nil, err
		}
		return compare()
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	w.failure = err
	if err == nil {
		w.scanner.Trim()
		w.isDue = w.notify.watch(w.set.Rules, seen)
	}
	w.sinceLook, w.lookTook = wait.Stopwatch(), min(took(), time.Second)
	return nil
}

func (w *watcher) createScanner(ctx context.Context) error {
	if w.scanner != nil {
		return nil
	}
	// A node waits for its manager's key, which must not hold up the board for long.
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	scanner, err := NewScanner(ctx, w.set.server)
	if err == nil {
		w.scanner, w.notify.root = scanner, w.set.server.Root
	}
	return err
}

// unknown returns the condition for the failure of the last look.
func (w *watcher) unknown() []condition.Condition {
	return []condition.Condition{{
		Kind: condition.KindBaseline, State: "unknown", Severity: condition.Unknown,
		Detail: "cannot compare the tracked files: " + fault.Message(w.failure),
		Hint:   "fix the cause, or stop tracking that path: iwx-queue untrack PATH",
	}}
}

// pathsOf returns the paths of some versions.
func pathsOf(versions []queue.Item) []string {
	var paths []string
	for _, version := range versions {
		paths = append(paths, version.Path)
	}
	return paths
}

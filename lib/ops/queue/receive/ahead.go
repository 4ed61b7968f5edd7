package receive

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
)

// SecretWatcher gets a node past a halt that a secret further on in the queue resolves. An entry of the baseline may need
// a key that was only pushed later, and an entry with a secret cannot run once the manager's file has changed.
//
// A new node does not install all secrets first, because a package that finds its configuration file in place stops to ask.
type SecretWatcher struct {
	Server *local.Server
	Log    *slog.Logger
	Status func() cluster.Status
	Retry  func(seq uint64) // makes the node try an entry again now, if it is halted there

	halt, head uint64 // the entry at which the node was halted at the last look, and the end of its log then
}

// Check looks for secrets that have not been tried for the present halt.
func (w *SecretWatcher) Check(ctx context.Context) error {
	status := w.Status()
	if status.State != cluster.StateHalted || status.Blocked == nil || status.Blocked.Attempts == 0 {
		return nil
	}
	halt, after := status.Blocked.Seq, w.head
	if halt != w.halt {
		after = halt
	} else if status.Head == w.head {
		return nil
	}
	mayRetry, err := w.resolve(ctx, halt, after)
	if err != nil {
		return err
	}
	w.halt, w.head = halt, status.Head
	if mayRetry {
		w.Retry(halt)
	}
	return nil
}

// resolve reports whether the secrets that follow the record after give the halting entry another chance.
func (w *SecretWatcher) resolve(ctx context.Context, halt, after uint64) (bool, error) {
	record, err := w.Server.Store.Record(ctx, halt)
	if err != nil {
		return false, err
	}
	failed := record.Push()
	hasSecrets, isInherited := failed != nil && failed.HasSecrets(), halt < w.Server.Identity.Start
	if !hasSecrets && !isInherited {
		return false, nil
	}
	var later []*baseline.Entry
	mayRetry := false
	err = eachLaterPush(ctx, w.Server, after, func(e *baseline.Entry) {
		isNews := halt == w.halt
		mayRetry = mayRetry || hasSecrets && isNews && e.Push.Overlap(failed) != ""
		if isInherited && e.Push.HasSecrets() {
			later = append(later, e)
		}
	})
	if err != nil {
		return false, err
	}
	installed := map[string]bool{}
	for _, entry := range later {
		hasChanged, err := w.installAhead(ctx, entry, installed)
		if err != nil {
			return false, err
		}
		mayRetry = mayRetry || hasChanged
	}
	return mayRetry, nil
}

// errNotYet keeps the reload of a push pending until the node reaches its entry.
var errNotYet = errors.New("its entry has not been reached yet")

// installAhead installs the files of a push with secrets, without its deletions and commands, and reports whether any has
// changed. It leaves out the paths in installed, and adds the others.
func (w *SecretWatcher) installAhead(ctx context.Context, entry *baseline.Entry, installed map[string]bool) (bool, error) {
	push := &queue.Push{Reload: entry.Push.Reload}
	fetcher := newSecretFetcher(w.Server)
	for _, item := range entry.Push.Items {
		if item.Kind.IsDir() {
			item.Kind = queue.ItemParent
		} else if installed[item.Path] || item.Kind == queue.ItemGone {
			continue
		}
		installed[item.Path] = true
		found, err := fetcher.fillItem(ctx, entry.Seq, &item)
		if err != nil {
			return false, err
		}
		if found {
			push.Items = append(push.Items, item)
		}
	}

	unlock, err := lockFiles(ctx, w.Server)
	if err != nil {
		return false, err
	}
	defer unlock()
	if w.Status().Done >= entry.Seq {
		return false, nil // The queue has moved on in the meantime.
	}
	node := Here(ctx, w.Server)
	changes, err := node.Compare(ctx, push)
	isFile := func(change install.Change) bool { return !change.Kind.IsDir() }
	if err != nil || !slices.ContainsFunc(changes, isFile) {
		return false, err
	}
	w.Log.Info("installing secrets ahead of their entry", "entry", entry.Seq)
	postpone := func(line string) error {
		if line == "" {
			return nil
		}
		return errNotYet
	}
	if err := node.Install(ctx, entry.OpID, push, postpone, io.Discard); !errors.Is(err, errNotYet) {
		return err == nil, err
	}
	return true, nil
}

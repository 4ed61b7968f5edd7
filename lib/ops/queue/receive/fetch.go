package receive

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// askLimit is the time that a node has to send a secret.
const askLimit = 30 * time.Second

// secretFetcher gets the contents for the digests in entries. Whatever it returns has matched a digest in this server's
// log, so it need not trust its sources.
type secretFetcher struct {
	server  *local.Server
	secrets local.Secrets
	fetched map[uint64]bool // the entries whose secrets it has asked for
}

func newSecretFetcher(server *local.Server) *secretFetcher {
	return &secretFetcher{server: server, fetched: map[uint64]bool{}}
}

// fill returns the push of entry seq with the contents of its secrets. The manager keeps no old versions, so the latest
// push of a secret stands in for a lost version.
func (f *secretFetcher) fill(ctx context.Context, seq uint64, push *queue.Push) (*queue.Push, error) {
	filled := *push
	filled.Items = nil
	var later *laterFiles
	for _, item := range push.Items {
		found, err := f.fillItem(ctx, seq, &item)
		if err != nil {
			return nil, err
		}
		if found {
			filled.Items = append(filled.Items, item)
			continue
		}
		if later == nil {
			if later, err = readLaterFiles(ctx, f.server, seq); err != nil {
				return nil, err
			}
		}
		newest, isPushedAgain := later.files[item.Path]
		if isPushedAgain && newest.Kind != queue.ItemFile || !isPushedAgain && later.files.Closed(item.Path) {
			continue // It is deleted by now.
		}
		if isPushedAgain {
			item.Content, item.Secret = newest.Content, newest.Secret
			if found, err = f.fillItem(ctx, later.origins[item.Path], &item); err != nil {
				return nil, err
			}
		}
		if !found {
			return nil, f.errGone(item.Path)
		}
		filled.Items = append(filled.Items, item)
	}
	return &filled, nil
}

func (f *secretFetcher) errGone(path string) error {
	if f.server.IsManager() {
		return fault.New(fault.Failed, "no node that answers has the pushed version of the secret %s", queue.Quote(path))
	}
	return fault.New(fault.Failed, "the manager no longer has the pushed version of the secret %s; run there: iwx-queue push --all",
		queue.Quote(path))
}

// fillItem replaces the digest of a secret in entry seq with its content, and reports whether it has found that.
func (f *secretFetcher) fillItem(ctx context.Context, seq uint64, item *queue.Item) (found bool, err error) {
	if !item.Secret {
		return true, nil
	}
	if err := f.fetch(ctx, seq); err != nil {
		return false, fmt.Errorf("cannot fetch the secret %s from the manager: %w", queue.Quote(item.Path), err)
	}
	content, found := f.secrets.Get(item.Content)
	if !found {
		content, found, err = storedSecret(ctx, f.server, f.secrets.Key, *item)
	}
	if !found && err == nil && f.server.IsManager() {
		content, found, err = f.askNodes(ctx, *item)
	}
	if found {
		item.Content, item.Secret = content, false
	}
	return found, err
}

// fetch gets the key, and on a node the secrets of an entry.
func (f *secretFetcher) fetch(ctx context.Context, seq uint64) (err error) {
	if f.fetched[seq] {
		return nil
	}
	f.fetched[seq] = true
	if f.server.IsManager() {
		f.secrets.Key, err = tracked.Key(f.server)
		return err
	}
	return f.secrets.Fetch(ctx, f.server, seq, 0)
}

// askNodes gets a secret from a node, for a manager that catches up.
func (f *secretFetcher) askNodes(ctx context.Context, secret queue.Item) ([]byte, bool, error) {
	nodes, err := f.server.Store.Statuses(ctx)
	if err != nil {
		return nil, false, err
	}
	for node := range slices.Chunk(nodes, 1) {
		limited, cancel := context.WithTimeout(ctx, askLimit)
		answer := tracked.AskNodes(limited, f.server, f.secrets.Key, node, tracked.Question{Read: secret.Path})[0]
		cancel()
		if answer.Error == "" && bytes.Equal(f.secrets.Key.Of(answer.Content), secret.Content) {
			return answer.Content, true, nil
		}
	}
	return nil, false, nil
}

// laterFiles is what the pushes that follow an entry leave on this server.
type laterFiles struct {
	files   baseline.Files
	origins map[string]uint64 // the last push of each path
}

func readLaterFiles(ctx context.Context, server *local.Server, after uint64) (*laterFiles, error) {
	later := &laterFiles{files: baseline.Files{}, origins: map[string]uint64{}}
	err := eachLaterPush(ctx, server, after, func(e *baseline.Entry) {
		items := slices.DeleteFunc(e.Push.Items, func(item queue.Item) bool { return item.Kind == queue.ItemParent })
		for i, item := range items {
			if later.origins[item.Path] == 0 {
				later.origins[item.Path] = e.Seq
			}
			items[i].Content = bytes.Clone(item.Content) // It would keep the whole entry in memory.
		}
		later.files.Prepend(items)
	})
	return later, err
}

// eachLaterPush calls each with the pushes that this server runs after an entry, newest first.
func eachLaterPush(ctx context.Context, server *local.Server, after uint64, each func(*baseline.Entry)) error {
	self := server.Identity
	return server.Store.Commands(ctx, state.EntryFilter{After: after, Newest: true}, func(e *baseline.Entry, voids []state.Void) bool {
		isAddressed := e.Targets.Include(self.NodeID, self.Start, e.Seq) && await.VoidOf(voids, self.NodeID) == nil
		if isAddressed && e.Push != nil && !e.Push.IsUndo() {
			each(e)
		}
		return true
	})
}

package pushes

import (
	"context"
	"errors"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Untrack stops tracking some paths on the selected servers, or without a selection on all. They keep their files.
// Repeating it is safe.
func Untrack(ctx context.Context, server *local.Server, names []string, selection cluster.Selection) error {
	for {
		if err := untrack(ctx, server, names, selection); !errors.Is(err, state.ErrOvertaken) {
			return err
		}
	}
}

func untrack(ctx context.Context, server *local.Server, names []string, selection cluster.Selection) error {
	set, err := tracked.Open(ctx, server)
	if err != nil {
		return err
	}
	named, err := newNamer(server, set.Rules).paths(names, false)
	if err != nil {
		return err
	}
	roots := set.Roots()
	paths := lists.Filter(tracked.Outermost(named), func(path string) bool {
		return set.Rules.Tracks(path) || slices.ContainsFunc(roots, func(root string) bool { return host.Within(root, path) })
	})
	if paths == nil {
		server.Notef("nothing to do: %s is not tracked", tracked.QuoteAll(named))
		return nil
	}

	revision := &queue.Revision{Kind: queue.RevisionUntrack, Manager: server.Identity.NodeID}
	words, result := []string{"iwx-queue", "untrack"}, "; the nodes keep their files, and new nodes will not get them"
	if selection.IsZero() {
		err = untrackEverywhere(ctx, server, set, paths, revision)
	} else {
		var servers []cluster.Node
		servers, err = entries.SelectServers(ctx, server, selection)
		revision.Exceptions = exceptionsFor(set, paths, servers)
		words, result = append(words, "--node", lists.Join(servers, ",", entries.NodeName)), " on "+entries.NameList(servers)
	}
	if err != nil {
		return err
	}
	if revision.Untracked == nil && revision.Exceptions == nil {
		server.Notef("nothing to do: %s is already excepted%s", tracked.QuoteAll(paths), result)
		return nil
	}
	revision.Line = queue.Join(append(words, paths...))
	revision.ScriptLine = revision.Line
	if err := queueQuietly(ctx, server, set, revision); err != nil {
		return err
	}
	server.Notef("stopped tracking %s%s", tracked.QuoteAll(paths), result)
	return nil
}

// untrackEverywhere makes a revision forget the paths. One that is in a tracked directory gets a rule that is off.
func untrackEverywhere(ctx context.Context, server *local.Server, set *tracked.Set, paths []string, revision *queue.Revision) error {
	revision.Untracked = paths
	for _, path := range paths {
		if set.Rules.Tracks(queue.Parent(path)) {
			revision.Rules = append(revision.Rules, queue.Rule{Path: path, Off: true})
		}
	}
	return checkUntrackedTargets(ctx, server, set, paths)
}

// exceptionsFor returns the exceptions that change if some servers keep their own version of the paths.
func exceptionsFor(set *tracked.Set, paths []string, servers []cluster.Node) (changed []queue.Exception) {
	for _, path := range paths {
		ids := lists.Unique(slices.Concat(set.Exceptions[path], lists.Map(servers, entries.NodeID)))
		if len(ids) > len(set.Exceptions[path]) {
			changed = append(changed, queue.Exception{Path: path, Servers: ids})
		}
	}
	return changed
}

// queueQuietly adds a revision without files to the baseline.
func queueQuietly(ctx context.Context, server *local.Server, set *tracked.Set, revision *queue.Revision) error {
	batch, err := entries.NewBatch(ctx, server, entries.Audience{Baseline: true})
	if err != nil {
		return err
	}
	batch.Quiet, batch.Append = true, appendAfter(server, set)
	if err := retryHalted(ctx, batch); err != nil {
		return err
	}
	if err := addRevision(batch, revision); err != nil {
		return err
	}
	return batch.Queue(ctx)
}

// appendAfter returns an entries.Batch.Append that fails with state.ErrOvertaken if the set is out of date.
func appendAfter(server *local.Server, set *tracked.Set) func(context.Context, ...state.Draft) (queue.OpID, error) {
	return func(ctx context.Context, drafts ...state.Draft) (queue.OpID, error) {
		return server.Store.AppendRevision(ctx, set.Head.Seq, state.Files{}, drafts...)
	}
}

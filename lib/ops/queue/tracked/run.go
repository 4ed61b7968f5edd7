package tracked

import (
	"context"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// A command of iwx-queue run may change tracked files on all servers, as a2enmod or a package's upgrade does. An entry
// before the command says what it has changed on the manager, so that no node takes the same change for its own.

// WatchRun looks at the tracked files before such a command. Call the function that it returns after the command has
// succeeded on the manager, and before it is queued.
func WatchRun(ctx context.Context, server *local.Server) (record func() error, err error) {
	set, err := Load(ctx, server)
	if err != nil {
		return nil, err
	}
	differing, err := set.differences(ctx)
	if err != nil {
		return nil, err
	}
	before := lists.ByKey(differing, func(version queue.Item) string { return version.Path })
	return func() error { return set.recordRun(ctx, before) }, nil
}

// recordRun queues what has changed since the manager's files had the differences in before. A file that may have been
// out of date before the command still is.
func (s *Set) recordRun(ctx context.Context, before map[string]queue.Item) error {
	after, err := s.differences(ctx)
	if err != nil {
		return err
	}
	var expected, inherited []queue.Item
	for _, version := range after {
		earlier, differed := before[version.Path]
		switch {
		case differed && earlier.Matches(&version):
		case differed && s.Notes.CauseOf(&earlier) == Inherited:
			inherited = append(inherited, version)
		default:
			expected = append(expected, version)
		}
	}
	if inherited != nil {
		if err := s.ChangeNotes(ctx, func(notes *Notes) { notes.Add(Inherited, inherited...) }); err != nil {
			return err
		}
	}
	if expected == nil {
		return nil
	}
	older, err := olderNodes(ctx, s.server)
	if err != nil || older != nil { // Those would halt at the entry.
		return err
	}
	line := "iwx-queue sync (the next entry changes " + QuoteAll(Outermost(pathsOf(expected))) + ")"
	draft, err := s.draftOf(queue.Revision{Kind: queue.RevisionRun, Line: line, Expected: expected})
	if err != nil {
		return err
	}
	_, err = s.server.Store.Append(ctx, draft)
	return err
}

// draftOf returns the baseline's entry for a revision that iwx queues by itself.
func (s *Set) draftOf(revision queue.Revision) (state.Draft, error) {
	revision.ScriptLine = "iwx-queue sync"
	command := revision.Command()
	command.QueuedAt, command.QueuedBy, command.Timeout = s.server.Now(), "iwx-queued", s.server.Config.Queue.Timeout
	body, err := command.Encode()
	return state.Draft{Kind: queue.KindCommand, Targets: queue.Targets{Scope: queue.ScopeBaseline}, Body: body}, err
}

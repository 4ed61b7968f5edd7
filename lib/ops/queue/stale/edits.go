package stale

import (
	"context"
	"time"

	"iwx/lib/local"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/input"
)

// A new node runs the commands of the baseline too, so a file that one of them has changed is not out of date. This file
// finds those changes by looking at the manager's files before and after iwx-queue run.

// lookLimit is the time for reading the baseline's files, which may be on a file system that hangs.
const lookLimit = 30 * time.Second

// Watch has the baseline's files as the manager had them before a command.
type Watch struct {
	server *local.Server
	files  baseline.Files
	before map[string]string // the fingerprints of those that differed from their pushed version, by path
	sound  map[string]bool   // those of them that were not out of date
}

// NewWatch looks at the files that the baseline has pushed.
func NewWatch(ctx context.Context, server *local.Server) (*Watch, error) {
	outcome, edits, err := readBaseline(ctx, server)
	if err != nil {
		return nil, err
	}
	w := &Watch{server: server, files: outcome.Files(), sound: map[string]bool{}}
	survey, err := w.look(ctx)
	if err != nil {
		return nil, err
	}
	w.before = survey.fingerprints
	for path, fingerprint := range w.before {
		// The manager may have its own mode and owner, as with push --mode.
		hasPushedContent := survey.differences[path] == install.OtherAttributes
		w.sound[path] = hasPushedContent || edits[path].Fingerprint == fingerprint
	}
	return w, nil
}

// Record looks at the files again, and stores those that the command has changed. seq is its entry. A file that was out
// of date before stays so.
func (w *Watch) Record(ctx context.Context, seq uint64) error {
	after, err := w.look(ctx)
	if err != nil {
		return err
	}
	changed := map[string]string{}
	for path, fingerprint := range after.fingerprints {
		before, differed := w.before[path]
		if !differed || w.sound[path] && before != fingerprint {
			changed[path] = fingerprint
		}
	}
	if len(changed) == 0 {
		return nil
	}
	return w.server.Store.RecordBaselineEdits(ctx, seq, changed)
}

// look compares the manager's files with the pushes of the baseline.
func (w *Watch) look(ctx context.Context) (managerSurvey, error) {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	return surveyManager(ctx, w.server, w.files)
}

// readBaseline returns what the pushes of the baseline leave on a new node, and the edits by its commands that a new node
// repeats: those that no push has overwritten since, and whose commands have not been cancelled.
func readBaseline(ctx context.Context, server *local.Server) (*baseline.Outcome, map[string]state.BaselineEdit, error) {
	outcome := baseline.NewOutcome()
	inBaseline := map[uint64]bool{}
	filter := state.EntryFilter{Baseline: true, Newest: true}
	err := server.Store.Commands(ctx, filter, func(e *baseline.Entry, _ []state.Void) bool {
		outcome.Prepend(e)
		inBaseline[e.Seq] = true
		return true
	})
	if err != nil {
		return nil, nil, err
	}
	edits, err := server.Store.BaselineEdits(ctx)
	if err != nil {
		return nil, nil, err
	}
	for path, edit := range edits {
		origin := outcome.OriginOf(path)
		if origin == nil || origin.Seq > edit.Seq || !inBaseline[edit.Seq] {
			delete(edits, path)
		}
	}
	return outcome, edits, nil
}

// withdrawnPushes returns, by path, the entry whose version of a file the manager still has, although it was undone,
// cancelled or skipped on all nodes.
func withdrawnPushes(ctx context.Context, server *local.Server, paths []string) (map[string]uint64, error) {
	pushes, err := server.Store.PushesOf(ctx, paths)
	if err != nil {
		return nil, err
	}
	found := map[string]uint64{}
	seen := map[uint64]bool{}
	for _, pushed := range pushes {
		if seen[pushed.Seq] {
			continue
		}
		seen[pushed.Seq] = true
		standing, _, err := server.Store.StandingOf(ctx, pushed)
		if err != nil {
			return nil, err
		}
		if standing != state.Withdrawn {
			continue
		}
		kept, err := keptOf(ctx, server, pushed.Seq)
		if err != nil {
			return nil, err
		}
		for _, path := range kept {
			found[path] = max(found[path], pushed.Seq)
		}
	}
	return found, nil
}

// keptOf returns the paths at which the manager has what a push had.
func keptOf(ctx context.Context, server *local.Server, seq uint64) ([]string, error) {
	outcome := baseline.NewOutcome()
	err := server.Store.Commands(ctx, state.EntryFilter{After: seq - 1, Last: seq}, func(e *baseline.Entry, _ []state.Void) bool {
		outcome.Prepend(e)
		return true
	})
	if err != nil {
		return nil, err
	}
	differences, err := input.Wait(ctx, func() (differences, error) {
		return install.Node{Paths: server.Paths}.Survey(ctx, outcome.Files().Items())
	})
	if err != nil {
		return nil, err
	}
	var kept []string
	for path := range outcome.Origins {
		if differences[path] == 0 || differences[path] == install.OtherAttributes {
			kept = append(kept, path)
		}
	}
	return kept, nil
}

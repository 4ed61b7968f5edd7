package tracked

import (
	"context"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// A new node runs the commands of the baseline too, and the reloads of its pushes. So a file that one of them has changed
// is not out of date. This file finds those changes by looking at the manager's files before and after.

// lookLimit is the time for reading the tracked files, which may be on a file system that hangs.
const lookLimit = 30 * time.Second

// Watch has the tracked files as the manager had them before a command.
type Watch struct {
	set    *Set
	before map[string]string // the fingerprints of those that differed from their pushed version, by path
	sound  map[string]bool   // those of them that were not out of date
}

// NewWatch looks at the tracked files.
func NewWatch(ctx context.Context, server *local.Server) (*Watch, error) {
	set, err := Load(ctx, server, nil)
	if err != nil {
		return nil, err
	}
	edits, err := set.edits(ctx)
	if err != nil {
		return nil, err
	}
	w := &Watch{set: set, sound: map[string]bool{}}
	if w.before, err = set.fingerprints(ctx); err != nil {
		return nil, err
	}
	for path, fingerprint := range w.before {
		w.sound[path] = edits[path].Fingerprint == fingerprint
	}
	return w, nil
}

// Record looks at the files again, and stores those that the command has changed. seq is its entry. A file that was out
// of date before stays so.
func (w *Watch) Record(ctx context.Context, seq uint64) error {
	after, err := w.set.fingerprints(ctx)
	if err != nil {
		return err
	}
	changed := map[string]string{}
	for path, fingerprint := range after {
		before, differed := w.before[path]
		if !differed || w.sound[path] && before != fingerprint {
			changed[path] = fingerprint
		}
	}
	if len(changed) == 0 {
		return nil
	}
	return w.set.server.Store.RecordBaselineEdits(ctx, seq, changed)
}

// WatchPush returns a watch for the check and the reload of a push that has just read its files. Such commands often
// generate files next to them, as postmap(1) does. The items of the push are versions.
func WatchPush(server *local.Server, key queue.DigestKey, push *queue.Push) *Watch {
	set := &Set{Files: baseline.Files{}, server: server, key: key, origins: map[string]uint64{}}
	set.prepend(state.TrackedPush{Seq: math.MaxInt64, Push: push})
	return &Watch{set: set}
}

// fingerprints describes the manager's files that differ from their tracked version, by path.
func (s *Set) fingerprints(ctx context.Context) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	own, err := AskManager(ctx, s.server, s.key, s.ownQuestion())
	if err != nil {
		return nil, err
	}
	return input.Wait(ctx, func() (map[string]string, error) {
		fingerprints, recipes := map[string]string{}, s.Recipes()
		for _, path := range s.differingPaths(own) {
			if s.differsOnManager(own, path, recipes) {
				fingerprints[path] = install.Node{Paths: s.server.Paths}.Fingerprint(path)
			}
		}
		return fingerprints, nil
	})
}

// edits returns the edits that a new node repeats: those that no push has overwritten since, and whose entries have not
// been cancelled.
func (s *Set) edits(ctx context.Context) (map[string]state.BaselineEdit, error) {
	edits, err := s.server.Store.BaselineEdits(ctx)
	if err != nil {
		return nil, err
	}
	for path, edit := range edits {
		if origin := s.OriginOf(path); origin == 0 || origin > edit.Seq {
			delete(edits, path)
		}
	}
	return edits, nil
}

// withoutEdits drops the differences that entries of the baseline have made, and marks those that they may have made.
func (s *Set) withoutEdits(ctx context.Context, differences []Difference) ([]Difference, error) {
	if differences == nil {
		return nil, nil
	}
	edits, err := s.edits(ctx)
	if err != nil {
		return nil, err
	}
	commands, err := s.nodeCommands(ctx)
	if err != nil {
		return nil, err
	}
	var kept []Difference
	for _, difference := range differences {
		name := difference.Path
		edit, isEdited := edits[name]
		if isEdited && edit.Fingerprint == (install.Node{Paths: s.server.Paths}).Fingerprint(name) {
			continue
		}
		// A command that is only for the nodes leaves no trace here, so its mention of the file has to do.
		names := func(command baselineCommand) bool {
			return command.seq > s.OriginOf(name) && strings.Contains(command.line, name)
		}
		if !difference.OnManager && slices.ContainsFunc(commands, names) {
			continue
		}
		if isEdited {
			difference.Editor = edit.Seq
			if difference.IsInherited, err = s.isInherited(ctx, name, edit.Seq); err != nil {
				return nil, err
			}
		}
		kept = append(kept, difference)
	}
	return kept, nil
}

// baselineCommand is a command that new nodes run.
type baselineCommand struct {
	seq  uint64
	line string
}

// nodeCommands returns the administrator's commands in the baseline that have not run on the manager.
func (s *Set) nodeCommands(ctx context.Context) (commands []baselineCommand, err error) {
	ranHere, err := s.server.Store.RanOnManager(ctx)
	if err != nil {
		return nil, err
	}
	err = s.server.Store.Entries(ctx, state.EntryFilter{Baseline: true, NoPushes: true}, func(r *queue.Record) error {
		command, err := queue.DecodeCommand(r.Body)
		if err == nil && cluster.OriginOf(command, ranHere[r.Seq]) == cluster.ForNodes {
			commands = append(commands, baselineCommand{r.Seq, strings.Join(command.Argv, " ")})
		}
		return nil
	})
	return commands, err
}

// isInherited returns Difference.IsInherited for a file that entry seq has changed.
func (s *Set) isInherited(ctx context.Context, name string, seq uint64) (bool, error) {
	since, tookOver, err := s.server.Store.TermStart(ctx)
	if err != nil || seq > since {
		return false, err
	}
	info, err := os.Lstat(filepath.Join(s.server.Root, name))
	return err != nil || wait.Between(info.ModTime(), tookOver, s.server.Now()) > 0, nil
}

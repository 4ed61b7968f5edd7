package state

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster/pki"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// ErrDamaged is in the chain of the error for a state that SQLite cannot read in full.
var ErrDamaged = errors.New("is damaged")

// ErrLost is in the chain of the error for a server of a cluster whose state is missing or empty.
var ErrLost = errors.New("is missing or empty")

// restoreHint says how a server gets a new state.
const restoreHint = "if this is the manager, restore it: iwx-cluster-setup restore BACKUP\n" +
	"if it is a node, run iwx-cluster-setup node with a token from iwx-node add NAME --rejoin, " +
	"which lists the entries that the node will not replay"

// damaged records that the file is damaged, and returns the error for that.
func (s *Store) damaged(why error) error {
	s.suspect.Store(true)
	err := fault.New(fault.Failed, "%s %w: %w", s.path, ErrDamaged, why)
	return fault.Hint(err, "move it aside: mv %[1]s %[1]s.damaged\nthen, %s", s.path, restoreHint)
}

// IsSuspect reports whether a statement of this process has met damage since the last successful Verify.
func (s *Store) IsSuspect() bool { return s.suspect.Load() }

// Verify reads every page of the file, and fails with ErrDamaged if one is not what it should be.
func (s *Store) Verify(ctx context.Context) error {
	var verdict string
	err := s.view(ctx, func(t *tx) error {
		if err := t.exec("PRAGMA shrink_memory"); err != nil { // The cache may still have a page that the disk has lost.
			return err
		}
		return t.row("PRAGMA quick_check(1)", nil, []any{&verdict})
	})
	if err != nil {
		return err
	}
	if verdict != "ok" {
		finding := strings.TrimPrefix(verdict, "*** in database main ***\n")
		return s.damaged(errors.New(strings.ReplaceAll(finding, "\n", "; ")))
	}
	s.suspect.Store(false)
	return nil
}

// CheckNotLost fails if a server without a state has been part of a cluster, and has not been reset. Such a server still
// has its keys, which setup creates after the state and reset removes before it.
func CheckNotLost(paths host.Paths) error {
	if paths.PKI == "" || !(pki.Store{Dir: paths.PKI}).HasCertificate() {
		return nil
	}
	hint := restoreHint
	if rescued, _ := filepath.Glob(paths.State + ".lost-*"); len(rescued) > 0 { // Their names end with a time.
		hint = fmt.Sprintf("the daemon has saved a copy; if that is recent, use it: cp -p %s %s\notherwise, %s", slices.Max(rescued), paths.State, hint)
	}
	if backups, _ := atomicfile.ReadDir(paths.Backups); len(backups) > 0 {
		hint += fmt.Sprintf("\nthis server has backups in %s", paths.Backups)
	}
	err := fault.New(fault.Failed, "this server belongs to a cluster, but %s %w", paths.State, ErrLost)
	return fault.Hint(err, "%s\nto give that cluster up instead: mv %[2]s %[2]s.old", hint, paths.Lib)
}

// checkNotEmptied is CheckNotLost for a state without an identity. An unfinished setup has recorded its first steps there.
func (s *Store) checkNotEmptied(ctx context.Context) error {
	steps, err := s.Undos(ctx)
	if err != nil || len(steps) > 0 {
		return err
	}
	return CheckNotLost(s.paths)
}

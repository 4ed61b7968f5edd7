package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/wait"
)

// ReadState returns the state of the mirror in a directory, the zero State if there is none.
func ReadState(directory string) (s State, err error) {
	err = atomicfile.ReadJSON(filepath.Join(directory, stateName), &s)
	return s, err
}

// Write saves the state of the mirror in a directory.
func (s State) Write(directory string) error {
	return atomicfile.WriteJSON(filepath.Join(directory, stateName), s)
}

// Forget forgets the state of the mirror in a directory, and keeps its files.
func Forget(directory string) error { return atomicfile.Remove(filepath.Join(directory, stateName)) }

// Mirror copies the shares of the manager to the standby.
type Mirror struct {
	// Open connects to Serve on the manager. full says that the mirror has files of the share.
	Open func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error)
	Now  func() time.Time
	Log  *slog.Logger

	Priority  Priority
	Follows   bool          // Open also takes a Query; otherwise, every run scans the shares
	Scan      bool          // Run scans them in any case
	ScanLimit time.Duration // unless 0, Run fails instead of repeating a scan that took longer

	// OpenExpress is like Open, but leaves that connection open. If it is nil, small changes wait for long transfers.
	OpenExpress func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error)
	Meanwhile   func(context.Context) // if set, called every few seconds while small changes pass a long transfer
	express     *express
}

// Run brings every share of spec up to date, and saves and returns the state of the mirror. It scans a share unless the
// manager can list all of its changes. The caller holds Lock. The state's times advance only if all shares are on
// disk: a run that was cut short leaves a mix of old and new files.
func (m *Mirror) Run(ctx context.Context, spec *Spec) (State, error) {
	if err := atomicfile.MkdirAll(spec.Directory, 0o700); err != nil {
		return State{}, err
	}
	state, err := ReadState(spec.Directory)
	if err != nil {
		return state, err
	}
	state.Began, state.Ended, state.Following = m.Now(), time.Time{}, false // the manager has answered
	if state.LastFullCopy.IsZero() {
		state.Databases = true // until the manager says otherwise, or a failover could start without them
	}
	if err := state.Write(spec.Directory); err != nil {
		return state, err
	}
	m.express = m.newExpress(spec, state)
	var failed []error
	shares, oldest, scanned := map[string]Position{}, state.Began, false
	for _, share := range spec.Shares { // go on after a share that fails
		at := state.Shares[share]
		if err := m.update(ctx, spec.Directory, share, &at, &state); err != nil {
			failed = append(failed, fmt.Errorf("mirror of %s: %w", share, err))
		}
		if shares[share], scanned = at, scanned || at.Scanned.Equal(state.Began); at.Scanned.Before(oldest) {
			oldest = at.Scanned
		}
	}
	if state.Shares = shares; failed != nil {
		// Took decides when the mirror counts as old. One very long run, such as the first, must not hide
		// failures for as long: believe more than slowRun only if the run before was as slow.
		state.Took = min(state.Took, max(state.Before, slowRun))
		return state, errors.Join(append(failed, state.Write(spec.Directory))...)
	}
	whole := state
	if whole.Current, whole.LastFullCopy, whole.Following = state.Began, oldest, !scanned; scanned {
		whole.Took, whole.Before = 0, state.Took
		for _, at := range shares {
			whole.Took += at.Took
		}
	}
	if err := whole.Write(spec.Directory); err != nil {
		return state, err
	}
	return whole, nil
}

// update brings one share up to date.
func (m *Mirror) update(ctx context.Context, directory, share string, at *Position, state *State) error {
	job := &transfer{share: share, to: Files(directory, share)}
	// Keep the files that a first run replaces: on a former manager, they may be the only copy.
	if state.LastFullCopy.IsZero() {
		*at = Position{}
		job.options = []string{"--backup", "--backup-dir=" + filepath.Join(directory, "replaced", state.Began.UTC().Format("20060102T150405Z"), share)}
	}
	batch, err := m.ask(ctx, Query{Share: share, Cursor: at.Cursor, All: true})
	if err != nil {
		return err
	}
	if err := m.apply(ctx, share, job.to, at, batch, true); err != nil {
		if cluster.ReasonOf(err) != "" || ctx.Err() != nil {
			return err
		}
		m.Log.Warn("cannot copy the changed files; scanning the share instead", "share", share, "error", err)
		at.Gap = true
	}
	backstop := m.Priority == Background && wait.Since(at.Scanned, state.Began) > min(max(time.Hour, 50*state.Took), 24*time.Hour)
	if !at.Gap && !backstop && !m.Scan {
		return nil
	}
	if m.ScanLimit > 0 && at.Took > m.ScanLimit {
		return fault.Hint(fault.New(fault.Failed, "it needs another scan, for which visitors would wait %s", human.Age(at.Took)),
			"to accept that: iwx-standby promote --force")
	}
	began := m.Now()
	if !at.Gap {
		job.options = []string{itemize}
	}
	err = m.copy(ctx, job)
	for least := 1; errors.Is(err, reserve.ErrFull); least, err = min(16*least, 1e6), m.copy(ctx, job) {
		if at.Gap, at.Missed = true, NoRoom; state.LastFullCopy.IsZero() || m.makeRoom(ctx, share, job.to, least) == 0 {
			break
		}
	}
	if err := cmp.Or(err, atomicfile.SyncFileSystem(job.to)); err != nil {
		return err
	}
	*at = Position{Cursor: batch.Cursor, Scanned: state.Began, Took: m.Now().Sub(began)}
	at.Missed, err = m.unreported(ctx, job, at.Cursor)
	return err
}

package recovery

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"iwx/lib/cluster/backup"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
)

// Snapshot dumps the sites' databases and, if a repository is set, takes a snapshot of all sites, mailboxes and the
// manager's state. Once a day it also removes expired snapshots. It records the result for the status. Without a
// repository it fails, unless the snapshot is optional.
func Snapshot(ctx context.Context, server *local.Server, optional bool) error {
	if server.Config.Backup.Repository == "" && !optional {
		return fault.Hint(fault.New(fault.Failed, "no snapshot was taken: backup.repository is not set in %s", server.Paths.Config),
			"set up a repository; see iwx-backup(7)\nor only dump the databases: iwx-backup create --if-configured")
	}
	dumpErr := dumpDatabases(ctx, server)
	if server.Config.Backup.Repository == "" {
		server.Notef("no snapshot was taken: backup.repository is not set in %s", server.Paths.Config)
		return errors.Join(dumpErr, noteDumps(ctx, server, dumpErr))
	}
	last, err := server.Store.LastSnapshot(ctx, server.Config.Backup.Repository)
	if err != nil {
		return err
	}
	run := &snapshotRun{Server: server, ctx: ctx, record: last, began: server.Now()}
	if !last.At.IsZero() || last.Began.IsZero() { // a first snapshot that is killed again and again must become overdue
		run.record.Began = run.began
	}
	if dumpErr != nil {
		run.warn("not all databases were dumped: " + fault.Message(dumpErr))
	}
	if err = run.take(); ctx.Err() != nil {
		return err
	}

	record := run.record
	record.FailedAt, record.Error = time.Time{}, strings.Join(run.warnings, "; ")
	if err == nil {
		record.At = run.began
	} else {
		record.Error = fault.Message(err)
	}
	if record.Error != "" {
		record.FailedAt = run.began
	}
	if err = errors.Join(err, server.Store.SetSnapshot(ctx, record)); err != nil {
		return err
	}
	verified, err := server.Store.Verifications(ctx, record.Repository)
	if err != nil || len(verified) > 0 {
		return err
	}
	// Start the clock, so that the status notices if verification never runs.
	return server.Store.SetVerifications(ctx, record.Repository, []state.Verification{{Part: whole, At: run.began, Result: state.VerifiedOK}})
}

// noteDumps records the error of the database dumps for the status, or clears an earlier one if dumpErr is
// nil. It is for a manager without a repository.
func noteDumps(ctx context.Context, server *local.Server, dumpErr error) error {
	last, err := server.Store.LastSnapshot(ctx, "")
	if err != nil || dumpErr == nil && last.FailedAt.IsZero() {
		return err
	}
	result := state.Snapshot{MailMarked: last.MailMarked}
	if dumpErr != nil {
		result.FailedAt, result.Error = server.Now(), fault.Message(dumpErr)
	}
	return server.Store.SetSnapshot(ctx, result)
}

// snapshotRun is one run of Snapshot with a repository.
type snapshotRun struct {
	*local.Server
	ctx        context.Context
	repository *snapshot.Repository
	record     state.Snapshot // of the previous run, apart from Began
	began      time.Time
	warnings   []string // for the status
}

func (r *snapshotRun) warn(text string) {
	r.warnings = append(r.warnings, text)
	r.Warnf("%s", errors.New(text)) // as an error, its lines are joined by semicolons
}

func (r *snapshotRun) take() (err error) {
	partial, err := r.isPartial()
	if err == nil {
		err = r.Store.SetSnapshot(r.ctx, r.record)
	}
	if err != nil {
		return err
	}
	if r.repository, err = snapshot.Open(r.ctx, r.Server); err != nil {
		return err
	}
	defer r.repository.Close()
	if err := r.backUpState(); err != nil {
		r.warn("the snapshot does not include a fresh backup of the manager's state: " + fault.Message(err))
	}
	mayPrune := !partial && !r.Config.Backup.AppendOnly

	saved, err := r.save(partial)
	if errors.Is(err, snapshot.ErrFull) && mayPrune && r.prune() == nil {
		saved, err = r.save(partial)
	}
	if err != nil {
		return err
	}
	r.Notef("stored %s (%s) in %s: %s of new data, took %s", human.Count(saved.Files, "file", "files"), human.Size(saved.Size), r.repository.Location,
		human.Size(saved.Stored), human.Duration(time.Duration(saved.Duration*float64(time.Second))))
	if len(saved.TooDeep) > 0 {
		r.warn("the snapshot is missing files whose paths are too long: " + strings.Join(saved.TooDeep, ", "))
	}
	if len(saved.Unread) > 0 {
		r.warn("the snapshot is missing files that could not be read, so old snapshots are kept: " + strings.Join(saved.Unread, ", "))
		return nil
	}
	day := func(t time.Time) string { return t.Local().Format(time.DateOnly) }
	if mayPrune && day(r.record.Pruned) != day(r.began) {
		if err := r.prune(); err != nil && !errors.Is(err, snapshot.ErrInUse) { // the next run tries again
			r.warn("old snapshots were not removed: " + fault.Message(err))
			r.Hint(fault.HintOf(err))
		}
	}
	return nil
}

// isPartial reports whether sites or mailboxes are missing. Then only the old snapshots have them.
func (r *snapshotRun) isPartial() (bool, error) {
	lost, err := snapshot.LostSites(r.ctx, r.Server)
	if err != nil {
		return false, err
	}
	if len(lost) > 0 {
		r.Warnf("the files of %s are missing, so old snapshots are kept", human.JoinAtMost(site.Domains(lost), 3))
	}
	for _, dir := range snapshot.Source(r.Server) {
		if target, err := os.Readlink(filepath.Join("/", r.Root, dir)); err == nil { // restic stores only the link.
			r.warn("the snapshot is missing the files in " + dir + ", because that is a symbolic link")
			r.Hint("replace it with a directory, and bind-mount " + target + " there")
			return true, nil
		}
	}
	mailLost, err := checkMailboxes(r.ctx, r.Server, &r.record.MailMarked, r.began)
	if mailLost {
		r.Warnf("%s, so old snapshots are kept", setup.LostMail)
		r.Hint(setup.LostMailHint)
	}
	return len(lost) > 0 || mailLost, err
}

// newStage returns a stage for temporary files of the manager.
func newStage(server *local.Server) (*snapshot.Stage, error) {
	work := filepath.Join("/", server.Root, snapshot.Work)
	if err := atomicfile.MkdirAll(work, 0o700); err != nil {
		return nil, err
	}
	return snapshot.NewStage(work)
}

// backUpState writes the backup of the manager's state that goes into the snapshot.
func (r *snapshotRun) backUpState() error {
	stage, err := newStage(r.Server)
	if err != nil {
		return err
	}
	defer stage.Remove()
	b, err := setup.Wrap(r.ctx, r.Server).CollectBackup(stage.Dir)
	if err != nil {
		return err
	}
	file := filepath.Join(stage.Dir, filepath.Base(snapshot.StateBackup))
	if err := backup.WriteFile(file, b.Recipients, b.Manifest, b.Files); err != nil {
		return err
	}
	return os.Rename(file, filepath.Join("/", r.Root, snapshot.StateBackup))
}

// save runs restic. A first snapshot can take days, and systemd starts no other run until it ends, so save keeps dumping
// the databases every hour.
func (r *snapshotRun) save(partial bool) (*snapshot.Saved, error) {
	defer r.AnnounceIfSlow("store a snapshot in " + r.repository.Location)()
	var dumps sync.WaitGroup
	defer dumps.Wait()
	done := make(chan struct{})
	defer close(done)
	dumps.Go(func() {
		for hourly := time.Tick(time.Hour); ; {
			select {
			case <-done:
				return
			case <-hourly:
				if err := panics.Catch(func() error { return dumpDatabases(r.ctx, r.Server) }); err != nil {
					r.Warnf("not all databases were dumped: %s", err)
				}
			}
		}
	})
	if err := r.repository.Prepare(r.ctx, r.record.At.IsZero()); err != nil {
		return nil, err
	}
	return r.repository.Save(r.ctx, snapshot.Source(r.Server), partial)
}

func (r *snapshotRun) prune() error {
	defer r.AnnounceIfSlow("remove old snapshots from " + r.repository.Location)()
	err := r.repository.Prune(r.ctx, r.Now())
	if err == nil {
		r.record.Pruned = r.began
	}
	return err
}

package backup

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/archive"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/database"
	"iwx/lib/database/recovery"
	"iwx/lib/local"
	"iwx/lib/ops/accounts"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/status"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
)

// Snapshot dumps the sites' databases and, if a repository is set, takes a snapshot of all sites, mailboxes, other
// databases and the manager's state, and stores the binary logs.
// Once a day it also removes expired snapshots. It records the result for the
// status. Without a repository it fails, unless the snapshot is optional. If the snapshot lacks something, the error is
// fault.Unhealthy. Unless name is "", the snapshot is kept under it.
func Snapshot(ctx context.Context, server *local.Server, optional bool, name string) error {
	if server.Config.Backup.Repository == "" && (!optional || name != "") {
		return fault.Hint(fault.New(fault.Failed, "no snapshot was taken: backup.repository is not set in %s", server.Paths.Config),
			"set up a repository; see iwx-backup(7)\nor only dump the databases: iwx-backup create --if-configured")
	}
	lacks := snapshot.Lacks{}
	dumpErr := dumpDatabases(ctx, server, lacks)
	if server.Config.Backup.Repository == "" {
		server.Notef("no snapshot was taken: backup.repository is not set in %s", server.Paths.Config)
		if dumpErr == nil {
			dropReceivedLogs(ctx, server)
		}
		return errors.Join(dumpErr, noteDumps(ctx, server, dumpErr))
	}
	last, err := server.Store.LastSnapshot(ctx, server.Config.Backup.Repository)
	var others []snapshot.Snapshot
	if err == nil && name != "" && !last.At.IsZero() {
		r := New(ctx, server, Options{})
		if others, err = r.Snapshots(); err == nil {
			r.repository.Close() // Otherwise it would count as in use.
		}
	}
	if err == nil && name != "" {
		err = snapshot.CheckName(name, others, server.Now())
	}
	if err != nil {
		return err
	}
	run := &snapshotRun{Server: server, ctx: ctx, record: last, began: server.Now(), lacks: lacks, name: name}
	if !last.At.IsZero() || last.Began.IsZero() { // a first snapshot that is killed again and again must become overdue
		run.record.Began = run.began
	}
	if dumpErr != nil {
		run.dumpFailed = true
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
	if err = errors.Join(err, saveResult(ctx, server, record, run.began)); err != nil {
		return err
	}
	verified, err := server.Store.Verifications(ctx, record.Repository)
	if err == nil && len(verified) == 0 { // Start the clock, so that the status notices if verification never runs.
		err = server.Store.SetVerifications(ctx, record.Repository, []state.Verification{{Part: whole, At: run.began, Result: state.VerifiedOK}})
	}
	if err == nil && (run.partial || len(lacks) > 0) {
		err = fault.New(fault.Unhealthy, "%s", "the snapshot is incomplete: "+cmp.Or(human.JoinAtMost(lacks.List(), 5), "sites or mailboxes are missing"))
	}
	return err
}

// saveResult stores the result of a run for the status. A later run may have finished while this one was pruning, and
// its result then stays.
func saveResult(ctx context.Context, server *local.Server, record state.Snapshot, began time.Time) error {
	latest, err := server.Store.LastSnapshot(ctx, record.Repository)
	if err != nil {
		return err
	}
	isLater := latest.At.After(began) && !latest.At.After(server.Now()) // The clock may have been set back.
	if !isLater {
		return server.Store.SetSnapshot(ctx, record)
	}
	if record.Pruned.After(latest.Pruned) {
		latest.Pruned = record.Pruned
	}
	return server.Store.SetSnapshot(ctx, latest)
}

// dropReceivedLogs removes the relay logs from before a takeover. Without a repository, no dump is left that needs them.
func dropReceivedLogs(ctx context.Context, server *local.Server) {
	if logs, _ := recovery.OpenLogs(ctx, server); logs != nil { // After an error, the next run tries again.
		_ = logs.DropReceived()
	}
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
	partial    bool
	dumpFailed bool
	name       string
	lacks      snapshot.Lacks
	sites      []*site.Site
	excluded   []string // the unmanaged databases that the settings leave out, and the copies of sites' databases
}

func (r *snapshotRun) warn(text string) {
	if slices.Contains(r.warnings, text) { // A snapshot is tried again if the repository was full.
		return
	}
	r.warnings = append(r.warnings, text)
	r.Warnf("%s", errors.New(text)) // as an error, its lines are joined by semicolons
}

func (r *snapshotRun) take() (err error) {
	if r.partial, err = r.isPartial(); err == nil {
		err = r.takeInventory()
	}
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
		r.lacks.Add("manager", "a fresh backup of its state")
	}
	r.findLinks()
	mayPrune := !r.partial && !r.Config.Backup.AppendOnly

	saved, err := r.save()
	if errors.Is(err, snapshot.ErrFull) && mayPrune && r.prune() == nil {
		saved, err = r.save()
	}
	if err != nil {
		return err
	}
	r.Notef("stored %s (%s) in %s: %s of new data, took %s", human.Count(saved.Files, "file", "files"), human.Size(saved.Size), r.repository.Location,
		human.Size(saved.Stored), human.Duration(time.Duration(saved.Duration*float64(time.Second))))
	if saved.Caches != nil {
		r.Notef("skipped as caches (see backup.skip_caches): %s", human.JoinAtMost(saved.Caches, 10))
	}
	r.markUnread(saved)
	if err := r.saveLogs(); err != nil {
		r.warn("the binary logs were not stored: " + fault.Message(err))
	}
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

// saveLogs stores MariaDB's binary logs. It comes after the files, so that the logs reach past the time of the snapshot.
func (r *snapshotRun) saveLogs() error {
	databases, err := database.Sites(r.ctx, r.Store)
	if err != nil || len(databases) == 0 {
		return err
	}
	logs, err := recovery.OpenLogs(r.ctx, r.Server)
	if err != nil && r.dumpFailed { // That has been reported, and has the same cause.
		return nil
	}
	if logs == nil {
		return err
	}
	return r.repository.SaveLogs(r.ctx, r.Server, logs, false)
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
		if target := realPath(r.Server, dir); !isStored(r.Server, target) { // restic stores only the link.
			r.warn("the snapshot is missing the files in " + dir + ", because that is a symbolic link")
			r.Hint(followHint(r.Server, target))
			return true, nil
		}
	}
	mailLost, err := checkMailboxes(r.ctx, r.Server, &r.record.MailMarked, r.began)
	if mailLost {
		r.Warnf("%s, so old snapshots are kept", status.LostMail)
		r.Hint(status.LostMailHint)
	}
	return len(lost) > 0 || mailLost, err
}

// takeInventory reads the sites, and writes snapshot.AccountsFile.
func (r *snapshotRun) takeInventory() error {
	catalog, err := accounts.Read(r.ctx, r.Server)
	if err != nil {
		return err
	}
	catalog.Of("") // Even a cluster without accounts has a description then.
	for user, list := range catalog.Sites {
		if r.sites, err = append(r.sites, list...), catalog.AddPasswords(user); err != nil {
			return err
		}
	}
	slices.SortFunc(r.sites, func(a, b *site.Site) int { return strings.Compare(a.Domain, b.Domain) })
	if err := atomicfile.MkdirAll(filepath.Join("/", r.Root, snapshot.Inventory), 0o700); err != nil {
		return err
	}
	written := map[string]*archive.Account{}
	for user, account := range catalog.Accounts {
		written[user] = account.ForFile()
	}
	return atomicfile.WriteJSON(filepath.Join("/", r.Root, snapshot.AccountsFile), written)
}

// markUnread records in a new snapshot whose files restic could not read.
func (r *snapshotRun) markUnread(saved *snapshot.Saved) {
	unread := snapshot.Lacks{}
	for _, name := range slices.Concat(saved.Unread, saved.TooDeep) {
		domain := snapshot.Everybody
		if i := slices.IndexFunc(r.sites, func(s *site.Site) bool { return strings.HasPrefix(name, filepath.Join("/", r.Root, s.Dir)+"/") }); i >= 0 {
			domain = r.sites[i].Domain
		}
		r.lacks.Add(domain, "files that could not be read")
		unread[domain] = r.lacks[domain] // A later tag replaces an earlier one.
	}
	if len(unread) > 0 {
		if err := r.repository.Mark(r.ctx, saved.ID, unread); err != nil {
			r.warn("the snapshot could not be marked as incomplete: " + fault.Message(err))
		}
	}
}

// backUpState writes the backup of the manager's state that goes into the snapshot.
func (r *snapshotRun) backUpState() error {
	stage, err := snapshot.NewWorkStage(r.Server)
	if err != nil {
		return err
	}
	defer stage.Remove()
	b, err := setup.Wrap(r.ctx, r.Server).CollectBackup(stage.Dir)
	if err != nil {
		return err
	}
	file := filepath.Join(stage.Dir, filepath.Base(snapshot.StateBackup))
	if err := statebackup.WriteFile(file, b.Recipients, b.Manifest, b.Files); err != nil {
		return err
	}
	return os.Rename(file, filepath.Join("/", r.Root, snapshot.StateBackup))
}

// save runs restic. A first snapshot can take days, and systemd starts no other run until it ends, so save keeps dumping
// the databases every hour.
func (r *snapshotRun) save() (*snapshot.Saved, error) {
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
				if err := panics.Catch(func() error { return dumpDatabases(r.ctx, r.Server, snapshot.Lacks{}) }); err != nil {
					r.Warnf("not all databases were dumped: %s", err)
				}
			}
		}
	})
	if err := r.repository.Prepare(r.ctx, r.record.At.IsZero()); err != nil {
		return nil, err
	}
	if err := r.dumpUnmanaged(); err != nil {
		return nil, err
	}
	homes := lists.Map(r.sites, func(s *site.Site) string { return path.Dir(s.Dir) })
	var needed []string
	for _, s := range r.sites {
		needed = append(needed, realPath(r.Server, s.Home), realPath(r.Server, s.DocumentRoot()))
		needed = append(needed, r.programPaths(s)...)
	}
	return r.repository.Save(r.ctx, snapshot.Content{Paths: snapshot.Source(r.Server), Homes: lists.Unique(homes),
		Partial: r.partial, Lacks: r.lacks, Needed: needed, Name: r.name, ExcludedDatabases: r.excluded, CopySQLite: r.copySQLite})
}

// programPaths returns the directories and the files from which the programs of a site run.
func (r *snapshotRun) programPaths(s *site.Site) (paths []string) {
	tree := ownership.Live(r.Root, s)
	expand := strings.NewReplacer("$HOME", s.Home, "${HOME}", s.Home)
	for _, p := range s.Programs {
		dir := cmp.Or(p.Directory, s.RelativeRoot())
		for _, word := range append([]string{"."}, p.Command...) {
			word = expand.Replace(word)
			if !path.IsAbs(word) {
				word = dir + "/" + word
			}
			if name, _ := tree.Resolve(word); name != "" && tree.Has(name) {
				paths = append(paths, realPath(r.Server, path.Join(s.Dir, name)))
			}
		}
	}
	return paths
}

func (r *snapshotRun) prune() error {
	defer r.AnnounceIfSlow("remove old snapshots from " + r.repository.Location)()
	err := r.repository.Prune(r.ctx, r.Now())
	if err == nil {
		r.record.Pruned = r.began
	}
	return err
}

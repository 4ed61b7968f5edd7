package setup

import (
	"context"
	"os"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// Ages at which a snapshot is overdue.
const (
	snapshotLate      = 4 * time.Hour      // for an hourly snapshot of files
	firstSnapshotLate = 7 * 24 * time.Hour // for the first one, which stores all files
)

// reportFiles reports sites that have lost their files, and snapshots that fail or are late.
func (r *inspection) reportFiles() error {
	ctx, cancel := context.WithTimeout(r.ctx, askLimit)
	defer cancel()
	if lost, err := snapshot.LostSites(ctx, r.Server); err != nil {
		r.add("files", "unknown", cli.Unknown, fault.Message(err), "")
	} else if len(lost) > 0 {
		r.add("files", "missing", cli.Failed, LostFiles(lost), "bring them back: iwx-site recover --all")
	}
	repository := r.Config.Backup.Repository
	if repository == "" {
		dumps, err := r.Store.LastSnapshot(r.ctx, "")
		if !dumps.FailedAt.IsZero() {
			r.add("snapshot", "failed", cli.Failed, "databases are as of an earlier dump: "+dumps.Error, "iwx-site snapshot")
		}
		return err
	}
	if since, err := r.Store.MailLost(r.ctx); err != nil {
		return err
	} else if !since.IsZero() {
		r.add("files", "missing", cli.Failed, LostMail, "bring them back: iwx-site recover --mail")
	}
	last, err := r.Store.LastSnapshot(r.ctx, repository)
	r.Snapshot = last.At
	hint := "make one: iwx-site snapshot"
	if r.EnablesUnits() {
		hint += "\nsee why there was none: systemctl status iwx-snapshot.timer; journalctl -u iwx-snapshot"
	}
	since := "there is none yet"
	if !last.At.IsZero() {
		since = "the last one was made " + local.Ago(r.ctx, last.At)
	}
	switch {
	case err != nil:
		return err
	case !last.FailedAt.IsZero() && last.FailedAt.Equal(last.At):
		r.add("snapshot", "in part", cli.Warning, last.Error, "iwx-site snapshot")
	case !last.FailedAt.IsZero():
		r.add("snapshot", "failed", cli.Failed, since+": "+last.Error, hint)
	case r.isSnapshotLate(last):
		r.add("snapshot", "overdue", cli.Warning, since, hint)
	}
	return nil
}

// isSnapshotLate reports whether the next snapshot of files is overdue. It counts from the last snapshot,
// else from the start of the first one, else from the setup or the last change of the settings.
func (r *inspection) isSnapshotLate(last state.Snapshot) bool {
	now := r.ctx.Now()
	switch {
	case !last.At.IsZero():
		return wait.Since(last.At, now) > snapshotLate
	case !last.Began.IsZero():
		return wait.Since(last.Began, now) > firstSnapshotLate
	}
	// None has begun since the repository was named.
	named := wait.Since(r.Identity.SetupAt, now)
	if info, err := os.Stat(r.Paths.Config); err == nil {
		named = min(named, wait.Since(info.ModTime(), now))
	}
	return named > snapshotLate
}

// LostFiles says whose files are missing.
func LostFiles(lost []*site.Site) string {
	names := make([]string, len(lost))
	for i, s := range lost {
		names[i] = s.Domain
	}
	return "the files of " + cli.Count(len(lost), "site", "sites") + " are missing: " + cli.JoinAtMost(names, 10)
}

// LostMail is the message of restore and status about missing mailboxes.
const LostMail = "the mailboxes of the lost manager are missing"

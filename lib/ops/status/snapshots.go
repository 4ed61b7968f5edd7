package status

import (
	"context"
	"os"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Ages at which a snapshot is overdue.
const (
	snapshotLate      = 4 * time.Hour      // for an hourly snapshot of files
	firstSnapshotLate = 7 * 24 * time.Hour // for the first one, which stores all files
	verifyLate        = 3 * 24 * time.Hour // for the daily verification
)

// reportFiles reports on the manager the sites and mailboxes that are missing, and the state of the snapshots.
func (r *inspection) reportFiles() error {
	if !r.IsManager() {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.Ctx, askLimit)
	defer cancel()
	if lost, err := snapshot.LostSites(ctx, r.Server); err != nil {
		r.add(condition.KindFiles, "unknown", condition.Unknown, fault.Message(err), "")
	} else if len(lost) > 0 {
		r.Own = append(r.Own, condition.Condition{
			Kind: condition.KindFiles, State: "missing", Severity: condition.Failed, Detail: LostFiles(lost),
			Hint: "restore them: iwx-backup restore --all", Covers: strings.Join(site.Domains(lost), "\n"),
		})
	}
	last, err := r.Store.LastSnapshot(r.Ctx, r.Config.Backup.Repository)
	if err != nil {
		return err
	}
	if last.Repository == "" {
		if !last.FailedAt.IsZero() {
			r.add(condition.KindSnapshot, "failed", condition.Failed, "not all databases were dumped: "+last.Error, "iwx-backup create --if-configured")
		}
		r.note(condition.KindRepository, "not set", r.snapshotContents()+" are not backed up; see iwx-backup(7)")
		return nil
	}
	if since, err := r.Store.MailLost(r.Ctx); err != nil {
		return err
	} else if !since.IsZero() {
		r.add(condition.KindFiles, "missing", condition.Failed, LostMail, LostMailHint)
	}
	r.reportSnapshot(last)
	return r.reportVerification(last)
}

// snapshotContents names what snapshots would save in this cluster.
func (r *inspection) snapshotContents() string {
	hasSites := r.Uses.Sites || r.Uses.Databases
	switch {
	case hasSites && !r.Uses.Mail:
		return "sites"
	case r.Uses.Mail && !hasSites:
		return "mailboxes"
	}
	return "sites and mailboxes"
}

// withTimer adds to a hint how to see why a unit has not run.
func (r *inspection) withTimer(hint, unit string) string {
	if r.HasSystemd() {
		hint += "\ncheck the timer: systemctl status " + unit + ".timer; journalctl -u " + unit
	}
	return hint
}

// reportSnapshot reports the worst that is wrong with the last snapshot.
func (r *inspection) reportSnapshot(last state.Snapshot) {
	r.Snapshot = last.At
	hint, since := r.withTimer("take one: iwx-backup create", "iwx-snapshot"), "there is none yet"
	if !last.At.IsZero() {
		since = "the last one was taken " + human.Ago(last.At, r.Now())
	}
	switch {
	case !last.FailedAt.IsZero() && !last.FailedAt.Equal(last.At):
		r.add(condition.KindSnapshot, "failed", condition.Failed, since+": "+last.Error, hint)
	case r.isSnapshotLate(last):
		r.add(condition.KindSnapshot, "overdue", condition.Warning, since, hint)
	case !last.FailedAt.IsZero():
		r.add(condition.KindSnapshot, "in part", condition.Warning, last.Error, "iwx-backup create")
	}
}

// reportVerification reports what iwx-backup verify has found, or that it no longer runs.
func (r *inspection) reportVerification(last state.Snapshot) error {
	list, err := r.Store.Verifications(r.Ctx, last.Repository)
	if err != nil || len(list) == 0 {
		return err
	}
	whole := list[0] // every run records this one
	var damage []string
	for _, v := range list {
		if v.Result == state.VerifiedDamaged && v.Detail != "" {
			damage = append(damage, v.Detail)
		}
		if v.Part > 0 && (r.Verified.IsZero() || wait.NewestFirst(v.At, r.Verified, r.Now()) < 0) {
			r.Verified = v.At
		}
	}
	const hint = "iwx-backup verify"
	switch {
	case len(damage) > 0:
		r.add(condition.KindVerify, "damaged", condition.Failed, human.JoinAtMost(damage, 3), hint)
	case whole.Result == state.VerifiedFailed:
		r.add(condition.KindVerify, "failed", condition.Failed, whole.Detail, hint)
	case wait.Since(whole.At, r.Now()) > verifyLate:
		r.add(condition.KindVerify, "overdue", condition.Warning, "the snapshots have not been verified for "+human.Age(wait.Since(whole.At, r.Now())), r.withTimer(hint+" --daily", "iwx-verify"))
	case whole.Result == state.VerifiedRepaired:
		r.add(condition.KindVerify, "repaired", condition.Warning, whole.Detail, "check the repository's disk; the next verification will clear this warning: "+hint+" --daily")
	case whole.Detail != "":
		r.note(condition.KindVerify, "in part", whole.Detail)
	}
	return nil
}

// isSnapshotLate reports whether the next snapshot of files is overdue. It counts from the last snapshot,
// else from the start of the first one, else from the setup or the last change of the settings.
func (r *inspection) isSnapshotLate(last state.Snapshot) bool {
	now := r.Now()
	if began, err := r.Store.EpochBegan(r.Ctx); err == nil && wait.SurelyLater(began, last.At, now) && !last.At.IsZero() {
		last.At = began // after a takeover, last is as old as the backup
	}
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
	return "the files of " + human.Count(len(lost), "site", "sites") + " are missing: " + human.JoinAtMost(site.Domains(lost), 10)
}

// The message about missing mailboxes, and the next steps.
const (
	LostMail     = "the mailboxes are missing"
	LostMailHint = "if their disk is not mounted, mount it and run: iwx-backup create\nif they are lost, restore them: iwx-backup restore --mail\n" +
		"to accept them as they are: touch " + snapshot.MailMarker + "; iwx-backup create"
)

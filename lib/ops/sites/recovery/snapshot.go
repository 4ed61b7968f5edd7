package recovery

import (
	"errors"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// Snapshot dumps the databases of the sites, and stores a snapshot of the files of all sites and mailboxes if a
// repository is configured. It records the result in the state, for the status. With a repository, a failed dump
// is only a warning, and the snapshot is still made. systemd runs it every hour.
func Snapshot(c *cli.Context, server *local.Server) error {
	dumpErr := dumpDatabases(c, server)
	if server.Config.Backup.Repository == "" {
		c.Notef("no snapshot of files is made: backup.repository is not set in %s", server.Paths.Config)
		if err := noteDumps(c, server, dumpErr); err != nil {
			return err
		}
		return dumpErr
	}
	last, err := server.Store.LastSnapshot(c, server.Config.Backup.Repository)
	if err != nil {
		return err
	}
	began := c.Now()
	last.Began = began
	if err := server.Store.SetSnapshot(c, last); err != nil {
		return err
	}
	warning, err := makeSnapshot(c, server, last)
	if dumpErr != nil {
		warning = strings.TrimPrefix(warning+"; databases are as of an earlier dump: "+fault.Message(dumpErr), "; ")
	}
	if c.Err() != nil {
		return err
	}
	result := state.Snapshot{Repository: last.Repository, At: began, Began: began}
	if err != nil {
		result = state.Snapshot{Repository: last.Repository, At: last.At, FailedAt: began, Error: fault.Message(err), Began: began}
	} else if warning != "" {
		result.FailedAt, result.Error = began, warning
		c.Warnf("%s", errors.New(warning)) // as an error, its lines are joined by semicolons
	}
	if failed := server.Store.SetSnapshot(c, result); err == nil {
		err = failed
	}
	return err
}

// noteDumps records the error of the database dumps for the status, or clears an earlier one if dumpErr is
// nil. It is for a manager without a snapshot repository.
func noteDumps(c *cli.Context, server *local.Server, dumpErr error) error {
	last, err := server.Store.LastSnapshot(c, "")
	if err != nil || dumpErr == nil && last.FailedAt.IsZero() {
		return err
	}
	var result state.Snapshot
	if dumpErr != nil {
		result.FailedAt, result.Error = c.Now(), fault.Message(dumpErr)
	}
	return server.Store.SetSnapshot(c, result)
}

// makeSnapshot stores a snapshot; last describes the previous one. A complete snapshot also removes old ones,
// if it is the first of its day, or follows a run with a warning or an error. The warning is set if files could
// not be read, or old snapshots could not be removed.
func makeSnapshot(c *cli.Context, server *local.Server, last state.Snapshot) (warning string, err error) {
	repository, err := snapshot.Open(c, server)
	if err != nil {
		return "", err
	}
	root, paths := snapshot.Source(server)
	if len(paths) == 0 {
		return "", fault.Hint(fault.New(fault.Failed, "there are no files to store: this server has no share"), "iwx-cluster-setup status")
	}
	ended := c.AnnounceIfSlow("store a snapshot in " + repository.Location)
	saved, err := repository.Save(c, root, paths, last.At.IsZero())
	ended()
	if err != nil {
		return "", err
	}
	c.Notef("stored %s, %s, in %s: %s new, in %s", cli.Count(saved.Files, "file", "files"), cli.Size(saved.Size), repository.Location,
		cli.Size(saved.Stored), cli.Duration(time.Duration(saved.Duration*float64(time.Second))))
	if saved.Unread != "" {
		return "the snapshot is not complete: " + saved.Unread, nil
	}

	// While files are missing here, the old snapshots are the only ones that have them.
	lost, err := snapshot.LostSites(c, server)
	if err != nil {
		return "", err
	}
	if len(lost) > 0 {
		c.Warnf("files of %s are missing, so no old snapshot is removed", cli.JoinAtMost(site.Domains(lost), 3))
		return "", nil
	}
	if since, err := server.Store.MailLost(c); err != nil || !since.IsZero() {
		if err == nil {
			c.Warnf("the mailboxes of the lost manager are missing, so no old snapshot is removed")
			c.Hint("bring them back: iwx-site recover --mail")
		}
		return "", err
	}
	// Only a run without a fault is sure to have done the removal of its day.
	if last.FailedAt.IsZero() && last.At.Local().YearDay() == c.Now().Local().YearDay() {
		return "", nil
	}
	defer c.AnnounceIfSlow("remove old snapshots from " + repository.Location)()
	if err := repository.Forget(c); err != nil {
		return "old snapshots are not removed: " + fault.Message(err), nil
	}
	return "", nil
}

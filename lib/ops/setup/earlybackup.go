package setup

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// EarlyBackup starts the daily backup ahead of time if a manager could not recover from the last one: because it has
// none of the nodes, the standby cannot open it, or it lacks a file with passwords.
type EarlyBackup struct {
	Server *local.Server
	Log    *slog.Logger
	Due    wait.Signal // asks for a check now
}

// Run checks the last backup every minute until ctx ends. It does nothing without systemd.
func (b *EarlyBackup) Run(ctx context.Context) error {
	const every, afterFailure = time.Minute, 15 * time.Minute
	pause, known := every, b.passwordFiles()
	for {
		if _, err := wait.For(ctx, b.Due, pause); err != nil {
			return nil
		}
		pause = every
		err := daemon.Round(ctx, b.Log, "cannot create a backup for the first nodes or the standby", func(ctx context.Context) error {
			if !b.Server.HasSystemd() {
				return nil
			}
			lacks, err := b.Server.Store.NeedsBackup(ctx, b.Server.Now())
			files := b.passwordFiles()
			if err == nil && !lacks {
				lacks, err = b.changedSinceBackup(ctx, files)
			}
			if lacks = lacks || !slices.Equal(files, known); err != nil || !lacks || b.Server.LatestConfig().Backup.Keep == 0 {
				return err
			}
			if err = systemd.Do(ctx, "start", "iwx-backup.service"); err == nil {
				known = files
			}
			return err
		})
		if err != nil {
			pause = afterFailure
		}
	}
}

// passwordFiles returns the paths of the files with passwords. The log carries the settings, but not these files.
func (b *EarlyBackup) passwordFiles() []string {
	return lists.Map(PasswordFiles(), (&Host{Server: b.Server.Latest()}).PathOf)
}

// changedSinceBackup reports whether one of the files was written after the last backup.
func (b *EarlyBackup) changedSinceBackup(ctx context.Context, files []string) (bool, error) {
	last, err := b.Server.Store.LastBackup(ctx)
	return last != nil && slices.ContainsFunc(files, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Mode().IsRegular() && wait.SurelyLater(info.ModTime(), last.At.Add(time.Second), b.Server.Now())
	}), err
}

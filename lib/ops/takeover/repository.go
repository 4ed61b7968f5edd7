package takeover

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/cluster/statebackup"
	"iwx/lib/database/recovery"
	"iwx/lib/ops/setup"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// Repository says where to find a state backup among the snapshots.
type Repository struct {
	Location    string // as restic(1) takes it
	Environment string // file with its login, or ""
	At          string // use no later snapshot; see snapshot.Parse
}

// RestoreFromRepository is Restore with the state backup of the newest snapshot in which that is intact. The recovery
// key opens both.
func RestoreFromRepository(here *setup.Host, from Repository, key string, v RestoreOptions) (err error) {
	recipient, err := statebackup.Recipient(key)
	if err != nil {
		return err
	}
	if scheme, _, found := strings.Cut(from.Location, ":"); !found || strings.Contains(scheme, "/") {
		if from.Location, err = filepath.Abs(from.Location); err != nil {
			return err
		}
	}
	repository, err := snapshot.OpenWithKey(here.Ctx, from.Location, from.Environment, recipient, here.Cache)
	if err != nil {
		return err
	}
	stage, err := snapshot.NewStage(here.Cache)
	if err == nil {
		defer stage.Remove()
		err = fetchBackup(here, repository, from.At, stage.Dir)
	}
	repository.Close()
	if err != nil {
		return err
	}
	file, err := os.Open(filepath.Join(stage.Dir, "files", snapshot.StateBackup))
	if err != nil {
		return err
	}
	defer file.Close()
	v.File, v.repository = "the backup in "+repository.Location, from
	return Restore(here, file, key, v)
}

// fetchBackup restores snapshot.StateBackup below the directory files in dir.
func fetchBackup(here *setup.Host, repository *snapshot.Repository, when, dir string) error {
	defer here.AnnounceIfSlow("read " + repository.Location)()
	list, err := repository.Snapshots(here.Ctx, here.Now())
	if err != nil {
		return err
	}
	const hint = "restore from a backup file instead: iwx-cluster-setup restore FILE"
	if list = slices.DeleteFunc(list, func(s snapshot.Snapshot) bool { return !s.HasState() }); len(list) == 0 {
		return fault.Hint(fault.New(fault.Failed, "no snapshot in %s contains a backup of the manager", repository.Location), hint)
	}
	at, _, err := snapshot.Parse("--at", when, here.Now(), func() ([]snapshot.Snapshot, error) { return list, nil })
	if err != nil {
		return err
	}
	if list, err = snapshot.Until(list, at); err != nil {
		return err
	}
	for _, s := range list {
		if _, err := repository.Restore(here.Ctx, s, []string{snapshot.StateBackup}, filepath.Join(dir, "files")); err != nil && !snapshot.IsDamage(err) {
			return err
		}
		if !atomicfile.IsMissing(filepath.Join(dir, "files", snapshot.StateBackup)) {
			return nil
		}
		here.Warnf("the backup in the snapshot from %s is damaged; trying an older one", s.Time.Local().Format(time.DateTime))
	}
	return fault.Hint(fault.New(fault.Failed, "all backups of the manager in %s are damaged", repository.Location), hint)
}

// saveLogsLimit keeps a slow repository, or days of logs that no snapshot has stored yet, from holding up a rejoin. The
// cluster has no standby meanwhile, and patch day gives up on a step after 15 minutes.
const saveLogsLimit = 5 * time.Minute

// saveBinaryLogs stores the binary logs of a replaced manager, before it becomes a replica and deletes them. Its successor
// lacks those since the last snapshot if it became the standby only after that.
func (r *rejoining) saveBinaryLogs() error {
	if r.Config.Backup.Repository == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.Ctx, saveLogsLimit)
	defer cancel()
	logs, err := recovery.OpenLogs(ctx, r.Server)
	if logs == nil {
		return err
	}
	repository, err := snapshot.Open(ctx, r.Server)
	if err != nil {
		return err
	}
	defer repository.Close()
	return repository.SaveLogs(ctx, r.Server, logs, true)
}

// useRepository sets backup.repository in the settings of a backup to the location that it was read from, which may
// be a copy or have a new address. The files have to come from there too.
func (u *unpacked) useRepository(here *setup.Host, from Repository) error {
	if from.Environment != "" { // the login may have changed too
		login, err := os.ReadFile(from.Environment)
		if err == nil {
			err = os.WriteFile(u.Path(setup.BackupLogin), login, 0o600)
		}
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(u.Manifest.Files, func(f statebackup.Entry) bool { return f.Name == setup.BackupLogin }) {
			here.Warnf("the manager had no credentials for its repository; set backup.environment in %s before you restore the sites", here.Paths.Config)
		}
	}
	old, location := u.config.Backup.Repository, from.Location
	if filepath.IsAbs(location) {
		location = filepath.Join("/", strings.TrimPrefix(location, here.Root))
	}
	if location == "" || snapshot.SamePlace(location, old) && !strings.Contains(location, "@") || location == old {
		return nil
	}
	text, err := os.ReadFile(u.Path(setup.BackupConfig))
	if err != nil {
		return err
	}
	for _, quoted := range []string{strconv.Quote(old), "'" + old + "'"} {
		if bytes.Contains(text, []byte(quoted)) {
			here.Notef("backup.repository changes from %s to %s", snapshot.Redact(old), snapshot.Redact(location))
			u.config.Backup.Repository = location
			return os.WriteFile(u.Path(setup.BackupConfig), bytes.ReplaceAll(text, []byte(quoted), []byte(strconv.Quote(location))), 0o600)
		}
	}
	here.Warnf("backup.repository is still %s; correct it in %s before you restore the sites", snapshot.Redact(old), here.Paths.Config)
	return nil
}

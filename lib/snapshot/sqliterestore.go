package snapshot

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/mail/mailserver"
	"iwx/lib/site/account"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sqlitefile"
)

// RestoreConsistent is Restore, but gives each SQLite database the content of its consistent copy, and no journals. One
// without a copy, as in the snapshots of earlier versions, comes with its journals. uncopied lists those whose copy had
// failed.
func (r *Repository) RestoreConsistent(ctx context.Context, s Snapshot, paths []string, to string, except ...string) (skipped Skipped, uncopied []string, err error) {
	skipped, err = r.Restore(ctx, s, withCopies(paths), to, withCopies(except)...)
	if err != nil || atomicfile.IsMissing(to) {
		return skipped, nil, err
	}
	if to, err = filepath.EvalSymlinks(to); err != nil {
		return skipped, nil, err
	}
	skipped.TooDeep = slices.DeleteFunc(skipped.TooDeep, func(name string) bool { return host.Within(name, SQLiteCopies) })
	if err := dropDamagedDatabases(to, skipped.Damaged); err != nil {
		return skipped, nil, err
	}
	skipped.Damaged = lists.Unique(skipped.Damaged)
	copied, uncopied, err := useCopies(to)
	if err != nil {
		return skipped, nil, err
	}

	var journals []string
	for _, name := range paths {
		if !copied[name] && IsSQLite(filepath.Join(to, name)) {
			journals = append(journals, sqlitefile.Journals(name)...)
		}
	}
	if journals == nil {
		return skipped, uncopied, nil
	}
	more, err := r.restore(ctx, s, journals, nil, to)
	skipped.Damaged = append(skipped.Damaged, more.Damaged...)
	return skipped, uncopied, err
}

// withCopies returns paths together with those of the copies of their databases.
func withCopies(paths []string) []string {
	all := slices.Clone(paths)
	for _, name := range paths {
		if !host.Within(name, Work) && !host.Within(name, mailserver.Mailboxes) {
			all = append(all, path.Join(SQLiteCopies, name))
		}
	}
	return all
}

// IsSQLite reports whether a file is an SQLite database, and its path has no links.
func IsSQLite(file string) bool {
	dir, err := account.OpenContent(filepath.Dir(file))
	if err != nil {
		return false
	}
	defer dir.Close()
	return sqlitefile.KindAt(int(dir.Fd()), filepath.Base(file)) != sqlitefile.Other
}

// dropDamagedDatabases removes the restored databases below to whose copies the repository has lost, and puts their paths
// in the place of those of the copies.
func dropDamagedDatabases(to string, damaged []string) error {
	for i, name := range damaged {
		name, isCopy := strings.CutPrefix(name, SQLiteCopies+"/")
		if !isCopy {
			continue
		}
		damaged[i] = "/" + strings.TrimSuffix(strings.TrimSuffix(name, "/"+SQLiteCopy), "/"+SQLiteRecord)
		if file := filepath.Join(to, damaged[i]); IsSQLite(file) {
			if err := os.Remove(file); err != nil {
				return err
			}
		}
	}
	return nil
}

// useCopies writes the restored copies below to into their databases.
func useCopies(to string) (copied map[string]bool, uncopied []string, err error) {
	top := filepath.Join(to, SQLiteCopies)
	if atomicfile.IsMissing(top) {
		return nil, nil, nil
	}
	copied = map[string]bool{}
	err = filepath.WalkDir(top, func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || entry.Name() != SQLiteRecord {
			return err
		}
		dir := filepath.Dir(file)
		name := strings.TrimPrefix(dir, top)
		if !IsSQLite(filepath.Join(to, name)) { // It was removed or replaced before restic got there.
			return nil
		}
		if copied[name], err = useCopy(dir, filepath.Join(to, name)); !copied[name] {
			uncopied = append(uncopied, name)
		}
		return fault.Wrap(err, "restoring %s", name)
	})
	return copied, uncopied, err
}

// useCopy replaces the content of a restored database with the copy in dir, if there is one, and removes its journals.
func useCopy(dir, database string) (used bool, err error) {
	var record sqliteRecord
	if err := atomicfile.ReadJSON(filepath.Join(dir, SQLiteRecord), &record); err != nil {
		return false, err
	}
	info, err := os.Lstat(database)
	if err != nil {
		return false, err
	}
	if uid, _ := atomicfile.Owner(info); uid != int(record.UID) { // Another user's file has taken its place.
		return false, nil
	}
	from, err := os.Open(filepath.Join(dir, SQLiteCopy))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer from.Close()
	into, err := os.OpenFile(database, os.O_WRONLY|os.O_TRUNC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false, err
	}
	_, err = into.ReadFrom(from)
	if err = errors.Join(err, into.Sync(), into.Close()); err != nil {
		return false, err
	}
	for _, journal := range sqlitefile.Journals(database) {
		if info, err := os.Lstat(journal); err != nil || info.IsDir() {
			continue
		}
		if err := os.Remove(journal); err != nil {
			return false, err
		}
	}
	return true, os.Chtimes(database, time.Time{}, info.ModTime())
}

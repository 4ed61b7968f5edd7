package statebackup

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/wait"
)

// Shelf is the directory where a server keeps the daily backups of a cluster: on
// the manager those it made, on a node its copies. What else lies there is never
// touched, the backups of other clusters included.
type Shelf struct {
	Dir     string
	Cluster string // its name
}

// Kept is a backup on a shelf.
type Kept struct {
	Name string
	At   time.Time // when it was made, as its name says
	Size int64     // bytes
}

const (
	stampForm = "20060102T150405Z" // sorts as the time does
	suffix    = ".backup"
	maxPart   = 64 // bytes of the cluster's name: a file's may have 255
)

func (s Shelf) prefix() string { return "iwx-" + s.Cluster[:min(len(s.Cluster), maxPart)] + "-" }

// Name returns the name of a backup that is made at a time.
func (s Shelf) Name(at time.Time) string {
	return s.prefix() + at.UTC().Format(stampForm) + suffix
}

// AwaitFreeName returns the time for the name of a new backup: now, or else the next second whose name is not
// on the shelf, for which it waits. A name must not be used twice, since nodes keep the copy that they have.
func (s Shelf) AwaitFreeName(ctx context.Context, now time.Time) (time.Time, error) {
	for {
		if _, err := os.Lstat(s.Path(s.Name(now))); err != nil {
			return now, nil // writing the file reports other errors than a missing one
		}
		next := now.Truncate(time.Second).Add(time.Second)
		if err := wait.Sleep(ctx, next.Sub(now)); err != nil {
			return now, err
		}
		now = next
	}
}

// Path returns the path of the backup with that name.
func (s Shelf) Path(name string) string { return filepath.Join(s.Dir, name) }

// Time returns when the backup of that name was made, and whether it is the
// name of one of this cluster. Such a name has no slash in it.
func (s Shelf) Time(name string) (at time.Time, ok bool) {
	stamp, begins := strings.CutPrefix(name, s.prefix())
	stamp, ends := strings.CutSuffix(stamp, suffix)
	at, err := time.Parse(stampForm, stamp)
	return at, begins && ends && err == nil
}

// List returns the backups on the shelf, the newest first; none if the directory is missing. A backup with a
// time in the future was made with a wrong clock. It counts as the oldest, so that it does not displace the
// good ones.
func (s Shelf) List(now time.Time) ([]Kept, error) {
	entries, err := atomicfile.ReadDir(s.Dir)
	if err != nil {
		return nil, err
	}
	var list []Kept
	for _, e := range entries {
		at, ok := s.Time(e.Name())
		if !ok || !e.Type().IsRegular() {
			continue
		}
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue // removed meanwhile
		}
		if err != nil {
			return nil, err
		}
		list = append(list, Kept{Name: e.Name(), At: at, Size: info.Size()})
	}
	slices.SortStableFunc(list, func(a, b Kept) int { return wait.NewestFirst(a.At, b.At, now) })
	return list, nil
}

// Rotate removes all but the keep newest backups. latest counts as the newest, whatever time
// its name has: call Rotate when that backup is complete and on the disk. It also removes the
// temporary files of killed writers, so nobody else may write to the shelf.
func (s Shelf) Rotate(keep int, latest string, now time.Time) error {
	list, err := s.List(now)
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(k Kept) bool { return k.Name == latest })
	var failed []error
	for _, k := range list[min(len(list), max(keep-1, 0)):] {
		failed = append(failed, atomicfile.Remove(s.Path(k.Name)))
	}
	return errors.Join(append(failed, s.sweep())...)
}

// sweep removes the temporary files (.NAME.*.tmp) that killed writers of backups have left.
func (s Shelf) sweep() error {
	return s.removeAll(func(name string) bool {
		whole, _, found := strings.Cut(strings.TrimPrefix(name, "."), suffix+".")
		_, ours := s.Time(whole + suffix)
		return found && ours && strings.HasPrefix(name, ".") && strings.HasSuffix(name, ".tmp")
	})
}

// Clear removes every backup of the cluster from the shelf, and the directory if it is empty
// then. Repeating it is safe.
func (s Shelf) Clear() error {
	err := s.removeAll(func(name string) bool { _, ours := s.Time(name); return ours })
	if err = errors.Join(err, s.sweep()); err != nil {
		return err
	}
	_ = os.Remove(s.Dir) // fails when there is anything in it, as it should
	return nil
}

// removeAll removes the files whose names ours accepts.
func (s Shelf) removeAll(ours func(name string) bool) error {
	entries, err := atomicfile.ReadDir(s.Dir)
	if err != nil {
		return err
	}
	var failed []error
	for _, e := range entries {
		if ours(e.Name()) {
			failed = append(failed, atomicfile.Remove(s.Path(e.Name())))
		}
	}
	return errors.Join(failed...)
}

// Sum returns the size and the SHA-256 of the file at path, in hexadecimal.
func Sum(path string) (size int64, sum string, err error) {
	f, err := FileAt(filepath.Base(path), path)
	if err != nil {
		return 0, "", err
	}
	return digest(f)
}

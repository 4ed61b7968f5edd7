package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// New is a file for WriteAll.
type New struct {
	Path     string
	Data     []byte
	Mode     fs.FileMode
	UID, GID int // as for os.Chown: -1 for those of this process
}

// Numbers of files for WriteAll.
const (
	few  = 8   // are synced one by one: that does not wait for what other programs have written
	many = 500 // are open at a time
)

// WriteAll writes each file as WriteAs does, but syncs them together: thousands of syncs take minutes on a
// slow disk. After an error, some files are written. Repeating it is safe.
func WriteAll(list []New) error {
	for part := range slices.Chunk(list, many) {
		if err := writeTogether(part); err != nil {
			return err
		}
	}
	return nil
}

// writeTogether writes all files under temporary names, syncs their file systems once, and only then renames
// them. A few files are written one by one: a file system may have much else to sync.
func writeTogether(list []New) (err error) {
	if len(list) <= few {
		for _, n := range list {
			if err := WriteAs(n.Path, n.Data, n.Mode, n.UID, n.GID); err != nil {
				return err
			}
		}
		return nil
	}
	var files []*File
	defer func() {
		for _, f := range files {
			err = errors.Join(err, f.Close())
		}
	}()
	dirs := map[string]bool{}
	for _, n := range list {
		f, err := Create(n.Path, n.Mode)
		if err != nil {
			return err
		}
		files = append(files, f)
		if _, err := f.Write(n.Data); err != nil {
			return err
		}
		if err := errors.Join(f.Chown(n.UID, n.GID), f.File.Chmod(n.Mode)); err != nil {
			return f.wrap(err)
		}
		dirs[filepath.Dir(n.Path)] = true
	}
	for dir := range dirs {
		if err := SyncFileSystem(dir); err != nil {
			return err
		}
	}
	for _, f := range files {
		if err := f.place(); err != nil {
			return err
		}
	}
	for dir := range dirs {
		if err := SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// SyncFileSystem flushes the whole file system that holds dir, with syncfs(2).
func SyncFileSystem(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	if err := unix.Syncfs(int(d.Fd())); err != nil {
		return &fs.PathError{Op: "sync", Path: dir, Err: err}
	}
	return nil
}

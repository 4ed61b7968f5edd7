// Package install replaces a file that was pushed to a node, and restores the old one if a check fails, even after a crash.
package install

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"iwx/lib/queue"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// File is a file to install. While its check runs, the old file is beside it, so that it can
// be restored after a crash too.
type File struct {
	Path     string
	Content  []byte
	Mode     fs.FileMode
	UID, GID int
	Op       queue.OpID // names the saved old file, so that another attempt of the entry finds it
}

// beside returns the name of a hidden file beside f: "old" is the saved one, and "none" exists if there was no old one.
func (f *File) beside(suffix string) string {
	dir, base := filepath.Split(f.Path)
	return filepath.Join(dir, fmt.Sprintf(".%s.iwx-%d-%d.%s", base, f.Op.Epoch, f.Op.Seq, suffix))
}

// Install writes the file, and calls check unless it is nil. If the check fails, it
// restores the old file.
func (f *File) Install(check func() error) error {
	if info, err := os.Lstat(f.Path); err == nil && info.IsDir() {
		return fault.New(fault.Failed, "%s is a directory on this node", f.Path)
	}
	if check == nil {
		return f.write()
	}

	// Keep the old file beside the new one, unless an earlier attempt has done so.
	_, notSaved := os.Lstat(f.beside("old"))
	_, notAbsent := os.Lstat(f.beside("none"))
	if notSaved != nil && notAbsent != nil {
		err := os.Link(f.Path, f.beside("old"))
		if errors.Is(err, syscall.EXDEV) { // a file that is mounted there cannot be linked
			err = copyFile(f.Path, f.beside("old"))
		}
		if errors.Is(err, fs.ErrNotExist) {
			err = atomicfile.Write(f.beside("none"), nil, 0o600)
		} else if err == nil {
			err = atomicfile.SyncDir(filepath.Dir(f.Path))
		}
		if err != nil {
			return err
		}
	}
	err := f.write()
	if err == nil {
		err = check()
	}
	if err == nil {
		return f.removeBackup()
	}

	// Restore the old file, or remove the new one if there was none.
	restoreErr := os.Rename(f.beside("old"), f.Path)
	if errors.Is(restoreErr, syscall.EBUSY) {
		restoreErr = copyFile(f.beside("old"), f.Path)
	}
	if errors.Is(restoreErr, fs.ErrNotExist) {
		restoreErr = atomicfile.Remove(f.Path)
	}
	if restoreErr == nil {
		restoreErr = f.removeBackup() // rename(2) leaves both names where they are the same file
	}
	if restoreErr == nil {
		restoreErr = atomicfile.SyncDir(filepath.Dir(f.Path))
	}
	if restoreErr != nil {
		return errors.Join(err, restoreErr)
	}
	return fault.Errorf("the check failed, so the old %s was restored: %w", f.Path, err)
}

// copyFile writes a copy of a file, with its owner and mode.
func copyFile(from, to string) error {
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	content, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	return atomicfile.WriteAs(to, content, info.Mode(), int(owner.Uid), int(owner.Gid))
}

// removeBackup removes the saved old file, or the marker that there was none.
func (f *File) removeBackup() error {
	return errors.Join(atomicfile.Remove(f.beside("old")), atomicfile.Remove(f.beside("none")))
}

// write writes the file, unless it is there already with the same content, owner and mode.
func (f *File) write() error {
	if info, err := os.Lstat(f.Path); err == nil && info.Mode() == f.Mode && info.Size() == int64(len(f.Content)) {
		stat := info.Sys().(*syscall.Stat_t)
		content, err := os.ReadFile(f.Path)
		if err == nil && int(stat.Uid) == f.UID && int(stat.Gid) == f.GID && bytes.Equal(content, f.Content) {
			return nil
		}
	}
	return atomicfile.WriteAs(f.Path, f.Content, f.Mode, f.UID, f.GID)
}

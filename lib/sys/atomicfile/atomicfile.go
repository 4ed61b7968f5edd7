// Package atomicfile writes files so that a reader, a crash or a power cut sees
// either the old content or the new, never a part of it.
//
// A write goes to a temporary file in the same directory, which only its owner can use,
// gets its mode when content and owner are final, is synced, renamed over the target, and
// then the directory is synced too: without that the rename itself can be lost (fsync(2)).
// The package does not lock: of two writers the later rename wins.
//
// A file that is mounted by itself, as containers have some in /etc, cannot be replaced. Its content is
// overwritten, which is not atomic.
package atomicfile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// File is a file being written. It appears under its name at Commit; after
// Close without Commit nothing of it is left.
type File struct {
	*os.File // the temporary file, for Write, Chown and the like

	path string
	mode fs.FileMode
	done bool
}

// Create opens a temporary file that Commit will rename to path. Until then it has no
// permission but the owner's: with its final mode, a set-user-ID file would be root's
// until Chown. Commit sets the mode exactly, whatever the umask. The directory must exist.
func Create(path string, mode fs.FileMode) (*File, error) {
	dir, base := filepath.Split(path)
	if base == "" {
		return nil, fmt.Errorf("write %q: not a file name", path)
	}
	temp, err := os.CreateTemp(cmp.Or(dir, "."), "."+base+".*.tmp") // 0600 until the next line
	if err != nil {
		return nil, (&File{path: path}).wrap(err)
	}
	f := &File{File: temp, path: path, mode: mode}
	if err := temp.Chmod(mode & 0o700); err != nil {
		return nil, errors.Join(f.wrap(err), f.Close())
	}
	return f, nil
}

// RemoveLeftovers removes the temporary files that killed writers of path have left. Nobody may be writing it now.
func RemoveLeftovers(path string) error {
	dir, base := filepath.Split(path)
	entries, err := ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), "."+base+".") || !strings.HasSuffix(entry.Name(), ".tmp") {
			continue
		}
		if err := Remove(filepath.Join(dir, entry.Name())); err != nil {
			return err
		}
	}
	return nil
}

// Write is os.File.Write; its error names the target.
func (f *File) Write(data []byte) (int, error) {
	n, err := f.File.Write(data)
	if err != nil {
		err = f.wrap(err)
	}
	return n, err
}

// Commit makes the file durable under its name, replacing what was there.
func (f *File) Commit() error {
	if f.done {
		return f.wrap(fs.ErrClosed)
	}
	err := f.File.Chmod(f.mode)
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		return errors.Join(f.wrap(err), f.Close())
	}
	if err := f.place(); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(f.path))
}

// place renames the synced temporary file to its target, and closes it. A target that is a mount point
// cannot be replaced (EBUSY), so it is overwritten instead.
func (f *File) place() error {
	err := os.Rename(f.Name(), f.path)
	if errors.Is(err, unix.EBUSY) {
		if err = f.overwrite(); err == nil {
			return f.Close()
		}
	}
	if err != nil {
		return errors.Join(f.wrap(err), f.Close())
	}
	f.done = true
	if err := f.File.Close(); err != nil {
		return f.wrap(err)
	}
	return nil
}

// overwrite copies the content, owner and mode of the temporary file into the existing target. That is not
// atomic.
func (f *File) overwrite() error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	to, err := os.OpenFile(f.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer to.Close()
	if err := to.Chown(Owner(info)); err != nil {
		return err
	}
	if err := to.Chmod(f.mode); err != nil {
		return err
	}
	n, err := io.Copy(to, io.NewSectionReader(f.File, 0, info.Size()))
	if err == nil {
		err = to.Truncate(n)
	}
	if err == nil {
		err = to.Sync()
	}
	return err
}

// Follow resolves the symbolic links at the end of path, so that a write replaces their target and not the
// link. The target need not exist. It follows only links that belong to root or to the caller, since
// others could lead to any file.
func Follow(path string) (string, error) {
	for range 40 { // as the kernel does, path_resolution(7)
		info, err := os.Lstat(path)
		if errors.Is(err, fs.ErrNotExist) {
			return path, nil
		}
		if err != nil {
			return "", err
		}
		owner := int(info.Sys().(*syscall.Stat_t).Uid)
		if info.Mode()&fs.ModeSymlink == 0 || owner != 0 && owner != os.Geteuid() {
			return path, nil
		}
		target, err := os.Readlink(path)
		if err != nil {
			return "", err
		}
		if !filepath.IsAbs(target) {
			dir, _ := filepath.Split(path)
			target = dir + target
		}
		// ".." after a link leads to the parent of the link's target, which filepath.Clean does not know.
		if i := strings.LastIndex(target, "/../"); i >= 0 {
			end := i + len("/..")
			dir, err := filepath.EvalSymlinks(target[:end])
			if err != nil {
				return "", err
			}
			target = dir + target[end:]
		}
		path = filepath.Clean(target)
	}
	return "", &fs.PathError{Op: "follow", Path: path, Err: unix.ELOOP}
}

// Close gives up a file that was not committed and removes its temporary file.
// After Commit it does nothing, so that it can be deferred.
func (f *File) Close() error {
	if f.done {
		return nil
	}
	f.done = true
	return errors.Join(f.File.Close(), os.Remove(f.Name()))
}

// wrap returns err as a write error of the target, without the name of the temporary file, which means
// nothing to the user.
func (f *File) wrap(err error) error {
	for e := (*fs.PathError)(nil); errors.As(err, &e); {
		err = e.Err
	}
	for e := (*os.LinkError)(nil); errors.As(err, &e); {
		err = e.Err
	}
	return &fs.PathError{Op: "write", Path: f.path, Err: err}
}

// Write makes data the whole content of path, with exactly this mode. Repeating
// it is safe; on an error the old file is untouched.
func Write(path string, data []byte, mode fs.FileMode) error {
	return WriteAs(path, data, mode, -1, -1)
}

// WriteWithDir is like Write, but first creates the file's directory, with mode 0755, if that is missing.
func WriteWithDir(path string, data []byte, mode fs.FileMode) error {
	if err := MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return Write(path, data, mode)
}

// WriteAs is Write for a file with another owner and group, as for os.Chown.
func WriteAs(path string, data []byte, mode fs.FileMode, uid, gid int) error {
	f, err := Create(path, mode)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.Write(data); err != nil {
		return err
	}
	if err := f.Chown(uid, gid); err != nil {
		return f.wrap(err)
	}
	return f.Commit()
}

// RenameNew renames a file. If the new name exists, it fails with fs.ErrExist.
func RenameNew(from, to string) error {
	if err := RenameNewAt(from, unix.AT_FDCWD, to); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

// RenameNewAt is RenameNew for a name in the open directory dir. NFS and CephFS do not support RENAME_NOREPLACE, so
// there the check is not atomic.
func RenameNewAt(from string, dir int, name string) error {
	err := unix.Renameat2(unix.AT_FDCWD, from, dir, name, unix.RENAME_NOREPLACE)
	if !errors.Is(err, unix.EINVAL) {
		return err
	}
	if err = unix.Fstatat(dir, name, new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW); !errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(err, fs.ErrExist)
	}
	return unix.Renameat(unix.AT_FDCWD, from, dir, name)
}

// SyncDir makes the names in dir durable: created, renamed and removed ones.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

// MkdirAll creates dir and its missing parents. The last element gets exactly this mode, and new parents
// get 0755 less the umask. A directory that is there keeps its mode: it may be the administrator's, such as /root.
func MkdirAll(dir string, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	err := os.Mkdir(dir, mode)
	if err == nil {
		return os.Chmod(dir, mode)
	}
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	info, err := os.Stat(dir)
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a directory", dir)
	}
	return err
}

// Permit adds permissions to those that a file or directory has.
func Permit(path string, mode fs.FileMode) error {
	info, err := os.Stat(path)
	if err != nil || info.Mode()&mode == mode {
		return err
	}
	return os.Chmod(path, info.Mode()|mode)
}

// Remove removes a file, if there is one.
func Remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Exists reports whether path leads to a file of any type. It returns false if it cannot tell.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// IsMissing reports whether nothing is at path, not even a broken link. Like Exists, it returns false if it cannot tell.
func IsMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// ReadText returns the content of a file, "" if there is none.
func ReadText(path string) (string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return string(text), err
}

// ReadDir is like os.ReadDir, but takes a missing directory for an empty one.
func ReadDir(dir string) ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return entries, err
}

// Owner returns the user and the group of a file, as WriteAs and os.Chown take them.
func Owner(info fs.FileInfo) (uid, gid int) {
	st := info.Sys().(*syscall.Stat_t)
	return int(st.Uid), int(st.Gid)
}

// Stamp returns a text that changes whenever a file's content, mode or owner does. It is "" if there is no file.
func Stamp(path string) string {
	var stat syscall.Stat_t
	if path == "" || syscall.Stat(path, &stat) != nil {
		return ""
	}
	return fmt.Sprintf("%x.%x.%x.%x.", stat.Ino, stat.Size, stat.Mode, stat.Ctim.Nano())
}

package install

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
)

// Attributes are the permissions of a file.
type Attributes struct {
	Mode     uint32 // as for chmod(2)
	UID, GID uint32
}

func attributesOf(info fs.FileInfo) Attributes {
	stat := info.Sys().(*syscall.Stat_t)
	return Attributes{Mode: stat.Mode & 0o7777, UID: stat.Uid, GID: stat.Gid}
}

// ParseMode reads an octal mode, "0644".
func ParseMode(s string) (uint32, error) {
	mode, err := strconv.ParseUint(s, 8, 32)
	if err != nil || mode > 0o7777 {
		return 0, fault.New(fault.Usage, "mode %q is not an octal number from 0 to 7777", s)
	}
	return uint32(mode), nil
}

// apply gives an open file the attributes. The mode comes second, since chown(2) clears set-user-ID.
func (a Attributes) apply(f *os.File) error {
	if err := f.Chown(int(a.UID), int(a.GID)); err != nil {
		return err
	}
	return syscall.Fchmod(int(f.Fd()), a.Mode)
}

// create writes a file that must not exist, and with flush also to the disk.
func create(path string, content io.Reader, a Attributes, flush bool) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := io.Copy(f, content); err != nil {
		return err
	}
	if err := a.apply(f); err != nil || !flush {
		return err
	}
	return f.Sync()
}

func symlink(path, target string, a Attributes) error {
	if err := os.Symlink(target, path); err != nil {
		return err
	}
	return os.Lchown(path, int(a.UID), int(a.GID))
}

func setDirectory(path string, a Attributes) error {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := a.apply(dir); err != nil {
		return err
	}
	return dir.Sync()
}

// openRegular opens a file for reading. It neither follows a link nor waits for a FIFO that has just taken its place.
func openRegular(path string) (*os.File, fs.FileInfo, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fault.New(fault.Failed, "%s is not a regular file", path)
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, info, nil
}

// copyFile copies a file or a symbolic link, with its owner and mode. The copy appears whole or not at all, unless it
// overwrites a mount point.
func copyFile(from, to string) error {
	if target, err := os.Readlink(from); err == nil {
		return os.Symlink(target, to)
	}
	source, info, err := openRegular(from)
	if err != nil {
		return err
	}
	defer source.Close()
	f, err := atomicfile.Create(to, info.Mode())
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := io.Copy(f.File, source); err != nil {
		return err
	}
	if err := attributesOf(info).apply(f.File); err != nil {
		return err
	}
	return f.Commit()
}

// move renames a file or a directory, also to another file system or onto a mount point.
func move(from, to string) error {
	err := os.Rename(from, to)
	if info, _ := os.Lstat(from); errors.Is(err, syscall.EXDEV) && info != nil && info.IsDir() {
		return command.Execute(command.New(context.Background(), "mv", "-T", "--", from, to))
	}
	if errors.Is(err, syscall.EXDEV) || errors.Is(err, syscall.EBUSY) {
		// The copy gets a short name first: that of the target may leave no room for a temporary one.
		short := filepath.Join(filepath.Dir(to), filepath.Base(from)+".copy")
		if errors.Is(err, syscall.EBUSY) {
			err = copyFile(from, to)
		} else if err = errors.Join(atomicfile.Remove(short), copyFile(from, short)); err == nil {
			err = os.Rename(short, to)
		}
		if err == nil { // The copy has to be on disk before the original goes.
			err = atomicfile.SyncDir(filepath.Dir(to))
		}
	}
	if err != nil {
		return err
	}
	return atomicfile.Remove(from) // rename(2) leaves both names if they are the same file
}

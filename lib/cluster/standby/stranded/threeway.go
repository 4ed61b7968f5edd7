package stranded

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
)

// This file decides about paths that both servers have had. The old manager sends only what differs from the mirror, so
// its version wins wherever the live one is still the mirror's. Deletions are only listed.

// The usual reasons for a conflict.
var (
	errBoth = errors.New("changed on both servers")
	errTorn = errors.New("the crash may have cut it short")
)

// openLive opens the last element of path in dir, without following a link or waiting for a pipe.
func openLive(dir int, path string, flags int) (*os.File, fs.FileInfo, error) {
	fd, err := unix.Openat(dir, filepath.Base(path), flags|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	file := os.NewFile(uintptr(fd), path)
	info, err := file.Stat()
	if err != nil {
		file.Close()
	}
	return file, info, err
}

// untouched reports whether a live file or link is still the mirror's. The inventory alone cannot tell, because it is
// taken while the sites are served. Neither can the ctime, which stays the same when a parent is renamed.
func (m *Merger) untouched(path string, live fs.FileInfo) bool {
	return m.former.before(live) && !m.known.has(lateKey(path)) && m.known.has(versionKey(path, live.Size(), live.ModTime()))
}

// update applies the old manager's version of a file, which is in dir under the name temporary. An error is the
// reason for a conflict, and leaves the live file as it was.
func (m *Merger) update(dir int, path string, e *entry, theirs *os.File, temporary string) error {
	live, info, err := openLive(dir, path, unix.O_RDONLY)
	if err == nil {
		defer live.Close()
	}
	if err != nil || !info.Mode().IsRegular() {
		return errors.New("not a regular file on the manager")
	}
	prefix := e.Size <= info.Size() && sameStart(theirs, live, e.Size)
	switch {
	case prefix && e.Size == info.Size():
		return m.mergeMode(live, info.Mode().Perm(), e.Mode.Perm(), e, m.untouched(path, info))
	case prefix && m.known.has(lateKey(path)): // The inventory has missed the mirror's version of a file that grew, such as a log.
		return nil
	case !m.untouched(path, info):
		return errBoth
	case !m.former.Planned && (prefix || looksTorn(theirs, e.Size)):
		return errTorn
	}
	if err := m.keep(path, func(to string) error { return copyFile(live, info, to) }); err != nil {
		return err
	}
	if err := errors.Join(theirs.Chown(e.UID, e.GID), copyACL(live, theirs), theirs.Chmod(e.Mode.Perm())); err != nil {
		return err
	}
	return m.replace(dir, path, temporary)
}

// sameStart reports whether two files begin with the same size bytes.
func sameStart(a, b *os.File, size int64) bool {
	sumA, sumB := sha256.New(), sha256.New()
	_, errA := io.Copy(sumA, io.NewSectionReader(a, 0, size))
	_, errB := io.Copy(sumB, io.NewSectionReader(b, 0, size))
	return errA == nil && errB == nil && bytes.Equal(sumA.Sum(nil), sumB.Sum(nil))
}

// looksTorn reports whether a file ends as one does that a power cut has caught on its way to the disk: at a page
// boundary, or in zeros.
func looksTorn(file *os.File, size int64) bool {
	tail := make([]byte, min(size%4096, 512))
	_, err := file.ReadAt(tail, size-int64(len(tail)))
	return err != nil || len(bytes.Trim(tail, "\x00")) == 0
}

// copyACL preserves an access control list, which entries do not carry.
func copyACL(from, to *os.File) error {
	const name = "system.posix_acl_access"
	acl := make([]byte, 64<<10)
	n, err := unix.Fgetxattr(int(from.Fd()), name, acl)
	if err != nil {
		return nil // it has none
	}
	return unix.Fsetxattr(int(to.Fd()), name, acl[:n], 0)
}

// keep has write store the live version of a path outside the shares.
func (m *Merger) keep(path string, write func(to string) error) error {
	to := filepath.Join(m.Kept, path)
	err := atomicfile.MkdirAll(filepath.Dir(to), 0o700)
	if err == nil {
		err = write(to)
	}
	if err != nil {
		return fmt.Errorf("cannot keep a copy: %q", err) // it has a customer's file name
	}
	return nil
}

func copyFile(from *os.File, info fs.FileInfo, path string) error {
	to, err := atomicfile.Create(path, info.Mode().Perm())
	if err != nil {
		return err
	}
	defer to.Close()
	if !hasRoom(int(to.Fd()), info.Size()) {
		return unix.ENOSPC
	}
	_, err = io.CopyN(to, from, info.Size())
	if err := cmp.Or(err, to.Chown(atomicfile.Owner(info)), os.Chtimes(to.Name(), info.ModTime(), info.ModTime())); err != nil {
		return err
	}
	return to.Commit()
}

// replace renames temporary over an untouched file or link. It checks that last, since the site is being served.
func (m *Merger) replace(dir int, path, temporary string) error {
	live, info, err := openLive(dir, path, unix.O_PATH)
	if err != nil {
		return err
	}
	defer live.Close()
	if !m.untouched(path, info) {
		return errBoth
	}
	if err := unix.Renameat(dir, temporary, dir, filepath.Base(path)); err != nil {
		return err
	}
	m.result.Files++
	m.result.Replaced++
	m.result.Kept = m.Kept
	return nil
}

// replaceLink changes the target of an untouched link.
func (m *Merger) replaceLink(dir int, path string, e *entry, live, target string) error {
	temporary := ".iwx-" + rand.Text()
	if err := unix.Symlinkat(target, dir, temporary); err != nil {
		return err
	}
	defer unix.Unlinkat(dir, temporary, 0)
	err := m.keep(path, func(to string) error { // as text, so that no later copy is written through it
		return atomicfile.Write(to, []byte("link to "+live+"\n"), 0o600)
	})
	if err := cmp.Or(err, unix.Fchownat(dir, temporary, e.UID, e.GID, unix.AT_SYMLINK_NOFOLLOW)); err != nil {
		return err
	}
	return m.replace(dir, path, temporary)
}

// mergeMode changes the mode of an untouched file or directory, and reports a change on both servers.
func (m *Merger) mergeMode(live *os.File, from, to fs.FileMode, e *entry, untouched bool) error {
	switch {
	case from == to || m.known.has(modeKey(live.Name(), e.Mode)):
		return nil
	case !untouched:
		return m.conflict("%q keeps its mode %03o: on %s it has %03o", live.Name(), from.Perm(), m.former.Name, to.Perm())
	}
	m.result.Files++
	return live.Chmod(to)
}

// mergeDirMode is mergeMode for a directory, whose ctime also changes with its contents.
func (m *Merger) mergeDirMode(dir int, path string, e *entry) error {
	live, info, err := openLive(dir, path, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return nil // it has been replaced, and its files are listed
	}
	defer live.Close()
	uid, _ := atomicfile.Owner(info)
	return m.mergeMode(live, info.Mode(), e.Mode, e, uid == e.UID && m.known.has(modeKey(path, info.Mode())) && !m.known.has(lateKey(path)))
}

// listDeletions reports what the mirror had in a directory, is still there, and is missing from the old manager's listing.
func (m *Merger) listDeletions(path string, listing io.Reader) error {
	data, err := io.ReadAll(io.LimitReader(listing, maxListing))
	if err != nil {
		return err
	}
	fd, err := m.openDir(path)
	if err != nil {
		return nil // it is gone here too
	}
	dir, theirs := os.NewFile(uintptr(fd), path), decodeKeys(data)
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	slices.Sort(names)
	for _, name := range names {
		file := filepath.Join(path, name)
		key, listed := pathKey(file), keyOf("deleted", file)
		if err == nil && !theirs.has(key) && m.known.has(key) && !m.known.has(lateKey(file)) && !m.known.has(listed) {
			m.done = append(m.done, listed)
			err = m.conflict("%q was deleted on %s, but has been kept", file, m.former.Name)
		}
	}
	return err
}

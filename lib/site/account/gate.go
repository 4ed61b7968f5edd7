package account

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
)

// A customer can give their own files any mode, and uploads and archives often do that unasked. So the user's directory,
// which belongs to root, decides who gets in. It admits the user by its group, and two others by an access control list:
// the web server, and root on a node, which sshd needs for its chroot.

// squashedRoot is the UID that root on a node has on the share; see exports(5).
const squashedRoot = 65534

// ErrNoACL means that a directory stays open to all users, because its file system has no access control lists.
var ErrNoACL = errors.New("the file system has no access control lists")

// Close restricts the directory of a user, given its path. Repeating it is safe.
func (h Homes) Close(path string) error {
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	return h.close(dir)
}

// CloseAll calls Close for the directories in parent that belong to root and to a group among ids. That includes those
// of deleted users. It returns the number of directories, and continues after an error.
func (h Homes) CloseAll(parent string, ids site.UIDs) (count int, err error) {
	parent = filepath.Join("/", h.Root, parent)
	names, err := site.FileNames(parent)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	var first error
	for _, name := range names {
		path := filepath.Join(parent, name)
		var stat unix.Stat_t
		if unix.Lstat(path, &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFDIR {
			continue
		}
		if stat.Uid != 0 || stat.Gid < ids.First || stat.Gid > ids.Last {
			continue
		}
		count++
		err := h.Close(path)
		if first == nil && !errors.Is(err, fs.ErrNotExist) {
			first = err
		}
	}
	return count, first
}

// close is Close for an open directory. The access changes in one step, so the web server never loses it.
func (h Homes) close(dir *os.File) error {
	web := h.webGroup(dir)
	err := restrictPOSIX(dir, web)
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = restrictNFS(dir, web)
	}
	if err == nil {
		return nil
	}
	if !errors.Is(err, ErrNoACL) {
		return &fs.PathError{Op: "restrict", Path: dir.Name(), Err: err}
	}
	// Without a list, only this mode lets the web server in.
	if permissionsOf(dir) == listedMode {
		return ErrNoACL
	}
	if err := dir.Chmod(listedMode); err != nil {
		return err
	}
	return ErrNoACL
}

// webGroup returns the group of the web server. If iwx manages none, that is the group to which the administrator has
// given the document root.
func (h Homes) webGroup(dir *os.File) uint32 {
	if h.GID != 0 {
		return uint32(h.GID)
	}
	var root unix.Stat_t
	if unix.Fstatat(int(dir.Fd()), site.RootName, &root, unix.AT_SYMLINK_NOFOLLOW) != nil {
		return 0
	}
	return root.Gid
}

// restrictNFS is restrictPOSIX for an NFS share. Servers differ in what they make of a list, so it tries the result.
func restrictNFS(dir *os.File, web uint32) error {
	if isRestricted(dir, web) {
		return nil
	}
	err := unix.Fsetxattr(int(dir.Fd()), nfsAttribute, nfsList(web), 0)
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EINVAL) {
		return ErrNoACL
	}
	if err != nil {
		return err
	}
	if !isRestricted(dir, web) {
		return ErrNoACL
	}
	return nil
}

// isRestricted reports whether a directory admits the web server and the root of a node, but not a stranger.
func isRestricted(dir *os.File, web uint32) bool {
	const stranger = squashedRoot - 1
	if permissionsOf(dir) != closedMode || canEnter(dir, stranger, stranger) {
		return false
	}
	return canEnter(dir, stranger, web) && canEnter(dir, squashedRoot, stranger)
}

// canEnter reports whether a user with this primary group can look up names in a directory.
func canEnter(dir *os.File, uid, gid uint32) bool {
	runtime.LockOSThread() // The IDs for file access belong to the thread.
	defer runtime.UnlockOSThread()
	formerGID, _ := unix.SetfsgidRetGid(int(gid))
	defer unix.Setfsgid(formerGID)
	formerUID, _ := unix.SetfsuidRetUid(int(uid))
	defer unix.Setfsuid(formerUID)

	var stat unix.Stat_t
	return unix.Fstatat(int(dir.Fd()), ".", &stat, 0) == nil
}

// permissionsOf returns the permission bits of a file, or 0 if it cannot read them.
func permissionsOf(file *os.File) fs.FileMode {
	info, err := file.Stat()
	if err != nil {
		return 0
	}
	return info.Mode().Perm()
}

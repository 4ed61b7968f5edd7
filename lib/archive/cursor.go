package archive

import (
	"errors"
	"os"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
)

const openDirectory = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC

// A cursor holds the directories on the way to the current entry open. Archives list a directory's entries
// together, so most entries need no path lookup. It never follows a symbolic link.
type cursor struct {
	root    int
	path    string // of the last of open, with a final slash
	open    []openDir
	created func() error // called before a missing directory is created; nil if that is an error
}

type openDir struct {
	fd    int
	end   int           // of its name in cursor.path, after the slash
	mtime unix.Timespec // set when the cursor leaves it, since new entries change it
}

// notDirectory is the error for a path that leads through a file or a symbolic link, which it names.
type notDirectory string

func (e notDirectory) Error() string { return string(e) + " is not a directory" }

// enter returns the descriptor of dir, which is "" or ends with a slash. It is valid until the next call.
func (c *cursor) enter(dir string) (int, error) {
	for !strings.HasPrefix(dir, c.path) {
		if err := c.leave(); err != nil {
			return -1, err
		}
	}
	for c.path != dir {
		name, _, _ := strings.Cut(dir[len(c.path):], "/")
		fd, err := unix.Openat(c.fd(), name, openDirectory, 0)
		if err == unix.ENOENT && c.created != nil {
			fd, err = c.create(name)
		}
		if err == unix.ENOTDIR || err == unix.ELOOP {
			return -1, notDirectory(c.path + name)
		} else if err != nil {
			return -1, err
		}
		var st unix.Stat_t
		err = unix.Fstat(fd, &st)
		c.path = dir[:len(c.path)+len(name)+1]
		c.open = append(c.open, openDir{fd, len(c.path), st.Mtim})
		if err != nil {
			return -1, err
		}
	}
	return c.fd(), nil
}

func (c *cursor) create(name string) (int, error) {
	if err := c.created(); err != nil {
		return -1, err
	}
	const mode = 0o755 // unless the archive has an entry for it
	if err := unix.Mkdirat(c.fd(), name, mode); err != nil {
		return -1, err
	}
	if err := unix.Fchmodat(c.fd(), name, mode, 0); err != nil {
		return -1, err
	}
	return unix.Openat(c.fd(), name, openDirectory, 0)
}

func (c *cursor) fd() int {
	if len(c.open) == 0 {
		return c.root
	}
	return c.open[len(c.open)-1].fd
}

func (c *cursor) leave() (err error) {
	last := c.open[len(c.open)-1]
	if c.created != nil {
		err = setTime(last.fd, ".", last.mtime)
	}
	unix.Close(last.fd)
	if c.open = c.open[:len(c.open)-1]; len(c.open) == 0 {
		c.path = ""
	} else {
		c.path = c.path[:c.open[len(c.open)-1].end]
	}
	return err
}

func (c *cursor) close() (err error) {
	for len(c.open) > 0 {
		err = errors.Join(err, c.leave())
	}
	return err
}

func setTime(dir int, name string, mtime unix.Timespec) error {
	return unix.UtimesNanoAt(dir, name, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, mtime}, unix.AT_SYMLINK_NOFOLLOW)
}

func timespec(t time.Time) unix.Timespec {
	ts, _ := unix.TimeToTimespec(t) // 1970 if it is out of range
	return ts
}

// Nobody is the UID and GID of the files that root has unpacked.
const Nobody = 65534

// unprivileged runs f on a thread that accesses files as Nobody, after giving it dir. See setfsuid(2). For other
// users than root it just runs f.
func unprivileged(dir *os.File, f func() error) error {
	if os.Geteuid() != 0 {
		return f()
	}
	if err := dir.Chown(Nobody, Nobody); err != nil {
		return err
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	gid, _ := unix.SetfsgidRetGid(Nobody)
	defer unix.SetfsgidRetGid(gid)
	uid, _ := unix.SetfsuidRetUid(Nobody)
	defer unix.SetfsuidRetUid(uid)
	if now, _ := unix.SetfsuidRetUid(Nobody); now != Nobody { // the call reports no errors
		return errors.New("cannot switch to the user nobody")
	}
	return panics.Catch(f)
}

package shareduser

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/wait"
)

// lockLimit is how long to wait for a program that is changing the accounts. vipw(8) can take much longer.
const lockLimit = 5 * time.Second

// Files holds the accounts of a server.
type Files struct {
	// KeepsBackups makes Save leave the former versions alone, such as /etc/passwd-.
	KeepsBackups bool

	passwd, shadow, group, gshadow *table
	root                           string
	lock                           *os.File
}

// Stamp returns a text that changes whenever the accounts of the server below root do.
func Stamp(root string) string {
	stamp := ""
	for _, name := range []string{"passwd", "shadow", "group", "gshadow"} {
		stamp += atomicfile.Stamp(etc(root, name))
	}
	return stamp
}

func etc(root, name string) string { return filepath.Join("/", root, "etc", name) }

// ErrLocked is the error of Open while another program is changing the accounts.
var ErrLocked = errors.New("another program, such as vipw, has locked the accounts")

// ErrDamaged is the error for account files that cannot be read or must not be written.
var ErrDamaged = errors.New("the account files are damaged")

// Read reads the accounts of the server below root, to look single ones up. It does not wait for a change to end.
func Read(root string) (*Files, error) {
	f := &Files{root: root, passwd: &table{}, shadow: &table{}, group: &table{}, gshadow: &table{}}
	for name, t := range map[string]*table{"passwd": f.passwd, "shadow": f.shadow, "group": f.group, "gshadow": f.gshadow} {
		if err := t.read(etc(root, name)); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
		}
	}
	return f, nil
}

// Open is like Read, but holds the lock of lckpwdf(3) until Close.
func Open(ctx context.Context, root string) (*Files, error) {
	lock, err := takeLock(ctx, root)
	if err != nil {
		return nil, err
	}
	f, err := Read(root)
	if err != nil {
		lock.Close()
		return nil, err
	}
	f.lock = lock
	return f, nil
}

func takeLock(ctx context.Context, root string) (*os.File, error) {
	lock, err := os.OpenFile(etc(root, ".pwd.lock"), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	isLocked := false
	_ = wait.Poll(ctx, lockLimit, 20*time.Millisecond, func() (bool, error) { // isLocked has the result.
		isLocked = unix.FcntlFlock(lock.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}) == nil
		return isLocked, nil
	})
	if !isLocked {
		lock.Close()
		return nil, ErrLocked
	}
	return lock, nil
}

// Close releases the lock.
func (f *Files) Close() { f.lock.Close() }

// Save writes the files that have changed. A new user appears last, when its password and groups are in place.
func (f *Files) Save(ctx context.Context) error {
	for _, t := range f.tables() {
		if err := t.save(f.KeepsBackups); err != nil {
			return err
		}
	}
	if f.root != "" || !f.passwd.isChanged && !f.group.isChanged {
		return nil
	}
	for _, cache := range []string{"passwd", "group"} {
		_ = command.New(ctx, "nscd", "--invalidate", cache).Run() // Few servers have it.
	}
	return nil
}

// tables returns the files in the order in which they are written.
func (f *Files) tables() []*table { return []*table{f.group, f.gshadow, f.shadow, f.passwd} }

// RemoveBackups deletes the former versions of the files, such as /etc/shadow-.
func (f *Files) RemoveBackups() error {
	for _, t := range f.tables() {
		if err := atomicfile.Remove(t.backupPath()); err != nil {
			return err
		}
	}
	return nil
}

// ID returns the ID of a user or a group.
func (f *Files) ID(kind, name string) (id uint32, found bool) {
	if kind == Group {
		return number(f.group.get(name), 2)
	}
	return number(f.passwd.get(name), 2)
}

// Hash returns a user's password hash, which begins with "!" if it is locked.
func (f *Files) Hash(name string) string {
	if fields := f.passwd.get(name); len(fields) > 1 && fields[1] != "x" {
		return fields[1]
	}
	if fields := f.shadow.get(name); len(fields) > 1 {
		return fields[1]
	}
	return noPassword
}

// noPassword is the hash that no password matches.
const noPassword = "!"

func number(fields []string, i int) (uint32, bool) {
	if len(fields) <= i {
		return 0, false
	}
	n, err := strconv.ParseUint(fields[i], 10, 32)
	return uint32(n), err == nil
}

package stranded

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/mail/maildir"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// maxConflicts limits the conflicts in a Result.
const maxConflicts = 100

// diskReserve is the space that a merge leaves free, in bytes.
const diskReserve = 256 << 20

// Merger is the new manager's side of a merge.
type Merger struct {
	Inventory Inventory
	Root      string // "" for this server
	Shares    []string
	Mailboxes string
	Kept      string // the directory for the files that the merge replaces

	// Exists reports whether the site or mailbox of a path, whose owner was uid, is still in the cluster.
	Exists func(path string, uid uint32) bool

	former    *Former
	known     Keys
	delivered map[uint64]bool // in this merge
	done      Keys            // of what this merge has handled; see commit
	keys, log *os.File
	adder     maildir.Adder
	result    Result
}

// Serve answers Send on conn. It adds what it merges to the inventory, so that a repeated merge skips it.
func (m *Merger) Serve(conn io.ReadWriter) (*Result, error) {
	data, err := os.ReadFile(m.Inventory.keysFile())
	if err == nil {
		m.former, err = m.Inventory.Former()
	}
	if err != nil {
		return nil, err
	}
	data = data[:len(data)/8*8] // a power cut may have torn the last key
	if err := os.Truncate(m.Inventory.keysFile(), int64(len(data))); err != nil {
		return nil, err
	}
	if m.keys, err = os.OpenFile(m.Inventory.keysFile(), os.O_WRONLY|os.O_APPEND, 0); err != nil {
		return nil, err
	}
	defer m.keys.Close()
	if m.log, err = os.OpenFile(m.Inventory.Log(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600); err != nil {
		return nil, err
	}
	defer m.log.Close()
	m.known, m.delivered, m.result.Log = decodeKeys(data), map[uint64]bool{}, m.Inventory.Log()
	m.adder = maildir.Adder{Root: filepath.Join("/", m.Root, m.Mailboxes), Sync: true}
	if err := json.NewEncoder(conn).Encode(greeting{*m.former, int64(len(data)), m.Shares, m.Mailboxes}); err != nil {
		return nil, err
	}
	if _, err := conn.Write(data); err != nil {
		return nil, err
	}
	for in := bufio.NewReader(conn); ; {
		var e entry
		if err := readLine(in, &e); err != nil {
			return nil, errors.Join(err, m.commit())
		}
		if e.Path == nil {
			if err := m.commit(); err != nil {
				m.result.Error = cmp.Or(m.result.Error, fault.Message(err))
			}
			return &m.result, json.NewEncoder(conn).Encode(m.result)
		}
		content := &exactly{in, e.Size}
		if err := m.merge(&e, content); err != nil { // go on: the sender only listens at the end
			m.result.Error = cmp.Or(m.result.Error, fmt.Sprintf("%q: %s", e.Path, fault.Message(err)))
		}
		if _, err := io.Copy(io.Discard, content); err != nil {
			return nil, errors.Join(err, m.commit())
		}
	}
}

// commit writes the merged files to disk, and only then adds them to the inventory: the old manager will not send them
// again, and is about to give up its copies.
func (m *Merger) commit() error {
	for _, share := range append([]string{m.Mailboxes}, m.Shares...) {
		if err := atomicfile.SyncFileSystem(filepath.Join("/", m.Root, share)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := m.log.Sync(); err != nil {
		return err
	}
	_, err := m.keys.Write(m.done.encode())
	return cmp.Or(err, m.keys.Sync())
}

// exactly reads a number of bytes, and fails if there are fewer.
type exactly struct {
	in   io.Reader
	left int64
}

// Read implements io.Reader.
func (r *exactly) Read(p []byte) (int, error) {
	if r.left <= 0 {
		return 0, io.EOF
	}
	n, err := r.in.Read(p[:min(int64(len(p)), r.left)])
	if r.left -= int64(n); err == io.EOF && r.left > 0 {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

func (m *Merger) merge(e *entry, content io.Reader) error {
	path := string(e.Path)
	if e.Listing {
		return m.listDeletions(path, content)
	}
	done := Keys{pathKey(path), modeKey(path, e.Mode), versionKey(path, e.Size, time.Unix(0, e.Modified))}
	var err error
	if p := maildir.Path(path); p.Valid() {
		done, err = m.mergeMessage(p, e, content)
	} else {
		err = m.mergeFile(path, e, content)
	}
	if err == nil {
		m.done = append(m.done, done...)
	}
	return err
}

// conflict records a sentence for the administrator.
func (m *Merger) conflict(format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	if len(m.result.Conflicts) < maxConflicts {
		m.result.Conflicts = append(m.result.Conflicts, text)
	} else {
		m.result.More++
	}
	_, err := fmt.Fprintln(m.log, text)
	return err
}

func (m *Merger) mergeMessage(p maildir.Path, e *entry, content io.Reader) (done Keys, err error) {
	if path := filepath.Join(m.Mailboxes, string(p)); !m.Exists(path, uint32(e.UID)) {
		return Keys{messageKey(p)}, m.conflict("%q was not merged: its mailbox has been deleted or renamed", path)
	}
	done = Keys{messageKey(p)}
	added, err := m.adder.Add(p, time.Unix(0, e.Modified), content, func(header []byte) bool {
		delivery := maildir.Delivery(header)
		key := deliveryKey(p, delivery)
		done = append(done, key)
		isNew := delivery == "" || !m.known.has(key) && !m.delivered[key]
		m.delivered[key] = true
		return isNew
	})
	if added {
		m.result.Messages++
	}
	return done, err
}

// mergeFile merges a directory, file or link. Customers control the directories, so it follows no links.
func (m *Merger) mergeFile(path string, e *entry, content io.Reader) error {
	if filepath.Clean(path) != path {
		return errNoShare
	}
	leaveOut := func(why string) error {
		if e.Mode.IsDir() { // its files are listed
			return nil
		}
		return m.conflict("%q was not merged: %s", path, why)
	}
	if !m.Exists(path, uint32(e.UID)) {
		return leaveOut("its site has been deleted")
	}
	dir, err := m.openDir(filepath.Dir(path))
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return leaveOut("its directory has been deleted or replaced")
	}
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	name := filepath.Base(path)
	var live unix.Stat_t
	err = unix.Fstatat(dir, name, &live, unix.AT_SYMLINK_NOFOLLOW)
	exists := err == nil
	switch {
	case !exists && !errors.Is(err, unix.ENOENT):
		return err
	case !exists && m.known.has(pathKey(path)):
		return leaveOut("it has been deleted")
	case e.Mode.IsDir() && exists:
		return m.mergeDirMode(dir, path, e)
	case e.Mode.IsDir():
		return makeDir(dir, name, e)
	case e.Mode.Type() == fs.ModeSymlink:
		return m.mergeLink(dir, path, e, content)
	case e.Sparse:
		return leaveOut("it is a large sparse file")
	}
	// No quota limits this, and hard links arrive as copies.
	if !hasRoom(dir, e.Size) {
		return leaveOut("there is not enough free space")
	}
	return m.mergeContent(dir, path, e, content)
}

// hasRoom reports whether the file system of an open file can spare that many bytes.
func hasRoom(fd int, size int64) bool {
	var disk unix.Statfs_t
	return unix.Fstatfs(fd, &disk) != nil || size <= int64(disk.Bavail)*int64(disk.Bsize)-diskReserve
}

var errNoShare = errors.New("it is not in a share")

// openDir opens a share, or a directory in one.
func (m *Merger) openDir(path string) (fd int, err error) {
	i := slices.IndexFunc(m.Shares, func(share string) bool { return host.Within(path, share) })
	if i < 0 || filepath.Clean(path) != path {
		return -1, errNoShare
	}
	const flags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC
	fd, err = unix.Open(filepath.Join("/", m.Root, m.Shares[i]), flags, 0)
	for name := range strings.FieldsFuncSeq(strings.TrimPrefix(path, m.Shares[i]), func(r rune) bool { return r == '/' }) {
		if err != nil {
			break
		}
		parent := fd
		fd, err = unix.Openat(parent, name, flags|unix.O_NOFOLLOW, 0)
		unix.Close(parent)
	}
	return fd, err
}

func makeDir(dir int, name string, e *entry) error {
	if err := unix.Mkdirat(dir, name, 0o700); err != nil {
		return err
	}
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	made := os.NewFile(uintptr(fd), name)
	defer made.Close()
	return errors.Join(made.Chown(e.UID, e.GID), made.Chmod(e.Mode))
}

func (m *Merger) mergeLink(dir int, path string, e *entry, content io.Reader) error {
	target, err := io.ReadAll(io.LimitReader(content, unix.PathMax))
	if err != nil {
		return err
	}
	name, live := filepath.Base(path), make([]byte, unix.PathMax)
	switch err := unix.Symlinkat(string(target), dir, name); {
	case err == nil:
		m.result.Files++
		return unix.Fchownat(dir, name, e.UID, e.GID, unix.AT_SYMLINK_NOFOLLOW)
	case !errors.Is(err, unix.EEXIST):
		return err
	}
	if n, err := unix.Readlinkat(dir, name, live); err == nil {
		if bytes.Equal(live[:n], target) || m.replaceLink(dir, path, e, string(live[:n]), string(target)) == nil {
			return nil
		}
	}
	return m.conflict("%q was not merged: on %s it is a link to %q", path, m.former.Name, target)
}

func (m *Merger) mergeContent(dir int, path string, e *entry, content io.Reader) error {
	name, temporary := filepath.Base(path), ".iwx-"+rand.Text()
	fd, err := unix.Openat(dir, temporary, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(fd), path)
	defer file.Close()
	defer unix.Unlinkat(dir, temporary, 0)
	if _, err := io.Copy(file, content); err != nil {
		return err
	}
	modified := unix.NsecToTimeval(e.Modified)
	if err := errors.Join(unix.Futimes(fd, []unix.Timeval{modified, modified}), file.Sync()); err != nil {
		return err
	}
	switch err := unix.Renameat2(dir, temporary, dir, name, unix.RENAME_NOREPLACE); {
	case err == nil:
		m.result.Files++
		return errors.Join(file.Chown(e.UID, e.GID), file.Chmod(e.Mode.Perm()))
	case !errors.Is(err, unix.EEXIST):
		return err
	}
	why := m.update(dir, path, e, file, temporary)
	if why == nil {
		return nil
	}
	// The copy stays root's: a web server that runs as the site's user would serve its text.
	if err := errors.Join(file.Chown(os.Geteuid(), os.Getegid()), file.Chmod(0o600)); err != nil {
		return err
	}
	beside := fmt.Sprintf("%s.%s-%s", name[:min(len(name), 150)], m.former.Name, time.Unix(0, e.Modified).UTC().Format("20060102T150405Z"))
	if err := unix.Renameat2(dir, temporary, dir, beside, unix.RENAME_NOREPLACE); errors.Is(err, unix.EEXIST) {
		return m.conflict("%q was not merged: it differs, and %q exists too", path, beside)
	} else if err != nil {
		return err
	}
	return m.conflict("%q differs (%v): the version from %s is beside it, as %q", path, why, m.former.Name, beside)
}

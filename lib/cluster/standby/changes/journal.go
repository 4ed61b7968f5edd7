// Package changes learns from the kernel which paths of a share have changed, so that the mirror need not scan it.
//
// A Journal has one fanotify(7) mark on the share's file system, which also sees what nodes write over NFS. It does not
// see writes through mmap(2) before the file is closed, or writes through a hard link outside the share.
package changes

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/host"
)

// Batch lists what has changed since a cursor. Its paths are relative to the share, and need not be UTF-8.
type Batch struct {
	Cursor  string   // for the next request, once this batch is on disk
	Copy    []string // a trailing slash stands for the directory and exactly the entries that it has
	Touched []string // files whose content is probably the same
	Remove  []string
	Gap     bool          // changes are missing, and only a scan finds them
	Behind  time.Duration // of large files that keep changing, and were left for a later batch
}

// Empty reports whether the batch lists nothing.
func (b *Batch) Empty() bool { return len(b.Copy)+len(b.Touched)+len(b.Remove) == 0 }

// maxBytes limits the memory for paths. It holds about 200,000; more than that are a gap.
const (
	maxBytes     = 32 << 20
	bytesPerPath = 80 // besides the text
)

// extent is how much of a path has changed.
type extent byte

const (
	attributes extent = iota
	content
	tree // It is new there, and so is everything below it.
)

// noted is a set of changes.
type noted struct {
	names   map[string]extent
	written map[handle]extent // files whose other hard links have changed too
	bytes   int
	gap     bool
}

func newNoted() *noted { return &noted{names: map[string]extent{}, written: map[handle]extent{}} }

func (n *noted) add(name string, e extent) {
	was, known := n.names[name]
	if !known {
		n.bytes += len(name) + bytesPerPath
	}
	if n.names[name] = max(was, e); n.bytes+bytesPerPath*len(n.written) > maxBytes {
		*n = *newNoted()
		n.gap = true
	}
}

func (n *noted) merge(other *noted) {
	for h, e := range other.written {
		n.written[h] = max(n.written[h], e)
	}
	for name, e := range other.names {
		n.add(name, e)
	}
	n.gap = n.gap || other.gap
}

// Journal collects the changes of one share. Its owner calls Drain several times a second.
type Journal struct {
	root     string
	identity os.FileInfo
	exported bool

	draining sync.Mutex
	events   int // -1 once it is closed
	buffer   []byte
	pending  *noted

	taking          sync.Mutex
	sent            *noted // between the two cursors
	previewed       *noted // since the last batch
	previewSent     bool   // the next preview repeats that batch
	confirmed, next string
	resting         map[uint64]rest // of large files, by inode
}

// Watch begins a journal. exported says that the share is served by NFS. It needs root and Linux 5.14.
func Watch(share string, exported bool) (j *Journal, err error) {
	j = &Journal{exported: exported, buffer: make([]byte, 64<<10), pending: newNoted(), sent: newNoted(), previewed: newNoted(),
		confirmed: rand.Text(), next: rand.Text(), resting: map[uint64]rest{}}
	if j.root, err = filepath.EvalSymlinks(share); err != nil {
		return nil, err
	}
	dir, err := Mount(share)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	if j.identity, err = dir.Stat(); err != nil {
		return nil, err
	}
	j.events, err = unix.FanotifyInit(unix.FAN_CLOEXEC|unix.FAN_NONBLOCK|unix.FAN_REPORT_FID|unix.FAN_REPORT_DFID_NAME, unix.O_RDONLY)
	if err != nil {
		return nil, os.NewSyscallError("fanotify_init", err)
	}
	const mask = writes | arrivals | unix.FAN_DELETE | unix.FAN_MOVED_FROM | unix.FAN_ONDIR
	if err := unix.FanotifyMark(j.events, unix.FAN_MARK_ADD|unix.FAN_MARK_FILESYSTEM, mask, unix.AT_FDCWD, j.root); err != nil {
		j.Close()
		return nil, os.NewSyscallError("fanotify_mark", err)
	}
	return j, nil
}

const (
	writes   = unix.FAN_MODIFY | unix.FAN_CLOSE_WRITE | unix.FAN_ATTRIB
	arrivals = unix.FAN_CREATE | unix.FAN_MOVED_TO
)

// Covers reports whether the journal sees everything that is at share now.
func (j *Journal) Covers(share string) bool {
	info, err := os.Stat(share)
	return err == nil && os.SameFile(info, j.identity) && check(share) == nil
}

// Mount returns a private mount of a share, in which no symbolic link is followed. Listed paths must be read through
// it, or a customer who replaces a directory with a link would get another's files.
func Mount(share string) (*os.File, error) {
	if err := check(share); err != nil {
		return nil, err
	}
	fd, err := unix.OpenTree(unix.AT_FDCWD, share, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("open_tree", err)
	}
	if err := unix.MountSetattr(fd, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_NOSYMFOLLOW}); err != nil {
		unix.Close(fd)
		return nil, os.NewSyscallError("mount_setattr", err)
	}
	return os.NewFile(uintptr(fd), share), nil
}

// check fails unless one mark covers the share.
func check(share string) error {
	var fs unix.Statfs_t
	root, missing := filepath.EvalSymlinks(share)
	mounts, err := host.ReadMounts(host.Mountinfo)
	switch err := cmp.Or(err, missing, unix.Statfs(share, &fs)); {
	case err != nil:
		return err
	case fs.Type != unix.EXT4_SUPER_MAGIC && fs.Type != unix.XFS_SUPER_MAGIC: // Others have subvolumes, or other writers.
		return errors.New("its file system is neither ext4 nor XFS")
	case slices.ContainsFunc(mounts, func(m host.Mount) bool { return strings.HasPrefix(m.Path, root+"/") }):
		return errors.New("another file system is mounted inside it")
	}
	return nil
}

// Close ends the journal.
func (j *Journal) Close() {
	j.draining.Lock()
	defer j.draining.Unlock()
	unix.Close(j.events)
	j.events = -1
}

// Drain empties the kernel's queue, which holds 16,384 events. Whatever goes wrong is a gap.
func (j *Journal) Drain() {
	j.draining.Lock()
	defer j.draining.Unlock()
	v := &view{root: j.root}
	defer v.close()
	// A short read has emptied the queue. The limit covers a full one, and ends the loop if the writers are faster.
	for range 256 {
		n, err := unix.Read(j.events, j.buffer)
		if err != nil {
			j.pending.gap = j.pending.gap || !errors.Is(err, unix.EAGAIN)
			return
		}
		dirs := map[handle]*place{} // These are looked up after the events that they are for.
		for rest := j.buffer[:n]; len(rest) > 0; {
			var e event
			if e, rest = parse(rest); dirs[e.dir] == nil {
				dirs[e.dir] = v.locate(e.dir)
			}
			j.note(e, dirs[e.dir])
		}
		if n < len(j.buffer)/2 {
			return
		}
	}
}

func (j *Journal) note(e event, dir *place) {
	isWrite := e.mask&writes != 0 && e.mask&unix.FAN_ONDIR == 0
	changed := attributes
	if e.mask&arrivals != 0 {
		changed = tree
	} else if e.mask&unix.FAN_MODIFY != 0 {
		changed = content
	}
	switch {
	case e.mask&unix.FAN_Q_OVERFLOW != 0 || dir.failed:
		j.pending.gap = true
		return
	case strings.HasSuffix(dir.path, site.SelfTestScratch): // The standby would copy it every second.
		return
	case int(e.pid) == os.Getpid() && isUnnamed(e.name): // These are the daemon's test writes.
		return
	case dir.path != "":
		j.pending.add(filepath.Join(dir.path, e.name), changed)
	case dir.Nlink > 0: // elsewhere on the file system
		return
	case e.dir == "" && (!j.exported || !byNFS(e.pid)): // a change of the link count, whose name has an event of its own
		return
	}
	if isWrite && e.file != "" && !j.pending.gap {
		j.pending.written[e.file] = max(j.pending.written[e.file], changed)
		j.pending.gap = bytesPerPath*len(j.pending.written) > maxBytes
	}
}

// byNFS reports whether a process is the NFS server, which can write to a file without knowing its name.
func byNFS(pid uint32) bool {
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	return string(name) == "nfsd\n"
}

type event struct {
	mask      uint64
	pid       uint32
	dir, file handle
	name      string
}

// parse reads a struct fanotify_event_metadata, and each struct fanotify_event_info_fid that follows it.
func parse(data []byte) (e event, rest []byte) {
	order := binary.NativeEndian
	size := order.Uint32(data)
	e.mask, e.pid = order.Uint64(data[8:]), order.Uint32(data[20:])
	for info := data[order.Uint16(data[6:]):size]; len(info) > 0; info = info[order.Uint16(info[2:]):] {
		end := 20 + order.Uint32(info[12:])
		if info[0] == unix.FAN_EVENT_INFO_TYPE_DFID_NAME {
			e.dir, e.name = handle(info[16:end]), unix.ByteSliceToString(info[end:])
		} else {
			e.file = handle(info[16:end])
		}
	}
	return e, data[size:]
}

// Take returns the changes since the batch that had cursor, or a gap if it does not know that. Unless all is set, it
// may leave out large files, and returns nil if nothing has changed.
func (j *Journal) Take(cursor string, all bool, now time.Time) *Batch {
	j.taking.Lock()
	defer j.taking.Unlock()
	set := j.takePending()
	set.merge(j.previewed)
	j.previewed = newNoted()
	switch cursor {
	case j.next:
	case j.confirmed: // The last batch was not copied.
		set.merge(j.sent)
		clear(j.resting)
	default:
		set = &noted{gap: true}
	}
	maps.DeleteFunc(j.resting, func(_ uint64, r rest) bool { return all || now.After(r.until) })
	batch, later := list(j.root, set, j.resting, now)
	j.draining.Lock()
	defer j.draining.Unlock()
	for _, name := range later {
		j.pending.add(name, content)
	}
	j.sent, j.confirmed, j.next = set, cursor, cursor
	const many = 1000 // Copying a batch of so many small files twice would only delay them.
	j.previewSent = len(j.resting) > 0 || len(batch.Copy) < many
	if !all && !batch.Gap && later == nil && batch.Empty() {
		return nil
	}
	j.next = rand.Text()
	batch.Cursor = j.next
	return batch
}

// Preview returns the changes since the last preview, or nil if there are none. The next Take lists them again. The
// first preview after a batch includes that batch, whose small files may be waiting for a large one.
func (j *Journal) Preview() *Batch {
	j.taking.Lock()
	defer j.taking.Unlock()
	set := j.takePending()
	j.previewed.merge(set)
	if j.previewSent {
		set.merge(j.sent)
		j.previewSent = false
	}
	if batch, _ := list(j.root, set, map[uint64]rest{}, time.Time{}); !batch.Empty() {
		return batch
	}
	return nil
}

func (j *Journal) takePending() (set *noted) {
	j.Drain()
	j.draining.Lock()
	defer j.draining.Unlock()
	set, j.pending = j.pending, newNoted()
	return set
}

// isUnnamed reports whether a name has the form that the kernel gives to a file from O_TMPFILE: # and an inode number.
func isUnnamed(name string) bool {
	number, found := strings.CutPrefix(name, "#")
	return found && number != "" && strings.Trim(number, "0123456789") == ""
}

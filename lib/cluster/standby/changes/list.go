package changes

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// handle is the type and the bytes of a file handle; see open_by_handle_at(2).
type handle string

// view looks up the files of a share. It is short-lived, because it keeps the file system from being unmounted.
type view struct {
	root string
	dir  *os.File
}

func (v *view) fd() int {
	if v.dir == nil {
		v.dir, _ = os.Open(v.root) // If this fails, so does every lookup.
	}
	return int(v.dir.Fd())
}

func (v *view) close() { v.dir.Close() }

// place is where a file is now. Nlink is 0 if it has been deleted.
type place struct {
	unix.Stat_t
	path    string // in the share, if it is there and the kernel knows its name
	outside bool   // of the share, or too deep for rsync
	failed  bool
}

func (v *view) locate(h handle) *place {
	p := &place{}
	if h == "" {
		return p
	}
	kind := int32(binary.NativeEndian.Uint32([]byte(h)))
	fd, err := unix.OpenByHandleAt(v.fd(), unix.NewFileHandle(kind, []byte(h[4:])), unix.O_PATH|unix.O_CLOEXEC)
	if err != nil { // ext4 says ENOMEM if the inode of a deleted file is just being reused.
		return &place{failed: !errors.Is(err, unix.ESTALE) && !errors.Is(err, unix.ENOMEM)}
	}
	defer unix.Close(fd)
	path, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", fd))
	p.failed = unix.Fstat(fd, &p.Stat_t) != nil
	if rest, inside := strings.CutPrefix(path+"/", v.root+"/"); inside && p.Nlink > 0 {
		p.path = filepath.Clean(rest)
	}
	p.outside = p.path == "" && path != "/"
	return p
}

// stat is lstat(2), except that it follows no link in the directories either.
func (v *view) stat(name string) (stat unix.Stat_t, err error) {
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(v.fd(), name, &how)
	if err == nil {
		err = unix.Fstat(fd, &stat)
		unix.Close(fd)
	}
	return stat, err
}

const (
	// rsync rewrites a whole file, so a large one that keeps changing, such as a log, rests between two copies.
	largeFile      = 4 << 20
	bytesPerSecond = 1 << 20

	smallFile   = 32 << 10 // Below this, a copy costs less than a separate rsync that would skip it.
	maxSearched = 20_000   // files, per batch, for the other names of hard links
)

type rest struct{ since, until time.Time }

// lister turns noted changes into a batch, by what is in the share now.
type lister struct {
	view
	Batch
	files    map[uint64]*links // by inode
	listed   map[string]extent
	searched map[string]bool
	bytes    int
}

// links has the names of a file that have been found.
type links struct {
	names  []string
	wanted int
	size   int64
	extent extent
}

func (f *links) complete() bool { return len(f.names) >= f.wanted }

// list returns the batch for a set of changes, and the files that it has left for later.
func list(root string, set *noted, resting map[uint64]rest, now time.Time) (_ *Batch, later []string) {
	l := &lister{view: view{root: root}, Batch: Batch{Gap: set.gap}, files: map[uint64]*links{}, listed: map[string]extent{}, searched: map[string]bool{}}
	defer l.close()
	for name, e := range set.names {
		l.add(name, e)
	}
	l.addLinks(set.written)
	if l.bytes > maxBytes {
		return &Batch{Gap: true}, nil
	}
	for inode, f := range l.files {
		switch r, rests := resting[inode]; {
		case f.extent == attributes && f.size >= smallFile:
			l.Touched = append(l.Touched, f.names...)
		case f.extent == content && f.size >= largeFile && rests:
			later, l.Behind = append(later, f.names...), max(l.Behind, now.Sub(r.since))
		default:
			if l.Copy = append(l.Copy, f.names...); f.size >= largeFile {
				resting[inode] = rest{now, now.Add(time.Duration(f.size/bytesPerSecond) * time.Second)}
			}
		}
	}
	return &l.Batch, later
}

func (l *lister) add(name string, e extent) {
	was, listed := l.listed[name]
	if listed && was >= e || l.bytes > maxBytes {
		return
	}
	l.listed[name], l.bytes = e, l.bytes+len(name)+bytesPerPath
	switch stat, err := l.stat(name); {
	case errors.Is(err, unix.ENAMETOOLONG): // rsync cannot copy it
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.ELOOP):
		l.Remove = append(l.Remove, name)
		l.add(filepath.Dir(name), attributes) // for its time
	case err != nil:
		l.Gap = true
	case stat.Mode&unix.S_IFMT != unix.S_IFDIR:
		if f := l.file(&stat, e); !listed {
			f.names = append(f.names, name)
		}
	case e != tree:
		l.Copy = append(l.Copy, name)
	default:
		l.Copy = append(l.Copy, name+"/")
		entries, _ := os.ReadDir(filepath.Join(l.root, name)) // If it is gone, that is in the next batch.
		for _, e := range entries {
			l.add(filepath.Join(name, e.Name()), tree)
		}
	}
}

func (l *lister) file(stat *unix.Stat_t, e extent) *links {
	if l.files[stat.Ino] == nil {
		l.files[stat.Ino] = &links{wanted: int(stat.Nlink), size: stat.Size}
	}
	f := l.files[stat.Ino]
	f.extent = max(f.extent, e)
	return f
}

// addLinks adds the other names of the listed and the written files. Without them, a written file is a gap. Any other
// merely takes up space twice until the next scan.
func (l *lister) addLinks(written map[handle]extent) {
	open := map[handle]*links{}
	for h, e := range written {
		p := l.locate(h)
		if l.Gap = l.Gap || p.failed; p.Nlink > 0 && !p.outside {
			if open[h] = l.file(&p.Stat_t, e); p.path != "" {
				l.add(p.path, attributes)
			}
		}
	}
	for _, f := range slices.Collect(maps.Values(l.files)) {
		dir := ""
		if len(f.names) > 0 {
			dir = f.names[0]
		}
		for dir != "." && !f.complete() { // Links tend to be near each other.
			dir = filepath.Dir(dir)
			l.search(dir)
		}
	}
	for h, f := range open {
		l.Gap = l.Gap || !f.complete() && int(l.locate(h).Nlink) > len(f.names)
	}
}

// search adds the names below dir that belong to incomplete files.
func (l *lister) search(dir string) {
	_ = filepath.WalkDir(filepath.Join(l.root, dir), func(path string, e fs.DirEntry, err error) error {
		switch {
		case len(l.searched) > maxSearched:
			return fs.SkipAll
		case err != nil || l.searched[path]:
			return fs.SkipDir
		}
		l.searched[path] = true
		if info, err := e.Info(); err == nil && !e.IsDir() {
			if f := l.files[info.Sys().(*syscall.Stat_t).Ino]; f != nil && !f.complete() {
				l.add(path[len(l.root)+1:], attributes)
			}
		}
		return nil
	})
}

package archive

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path"
	"strings"

	"github.com/klauspost/compress/gzip"
	"golang.org/x/sys/unix"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Options are the options of Unpack.
type Options struct {
	// Skim performs all checks, but writes only the content that describes the account, and the dumps. Other
	// files have their size and no data.
	Skim bool

	// Progress, if not nil, is called from another goroutine with the bytes of the archive file that have been
	// read, and its size; that is 0 for a pipe.
	Progress func(done, total int64)

	MaxBytes   int64 // 0 for MaxBytes
	MaxEntries int64 // 0 for MaxEntries
}

// Stats is the result of Unpack.
type Stats struct {
	Entries    int64
	Bytes      int64    // of all files, without the holes of sparse ones
	Skipped    []string // a sentence for each entry that was left out; Account.Skipped does not have these
	SetID      int      // how many files have lost their setuid or setgid bit
	FirstSetID string   // the first of them

	// Digest identifies the uncompressed archive. It is also set if entries were refused but the rest was unpacked.
	Digest string
}

// Unpack extracts a tar archive, uncompressed or compressed with gzip, zstd or bzip2, into the empty directory dir.
// If the archive has a single top directory, dir gets the contents of that. No other user may be able to reach dir.
// For root, dir and all that is in it belong to Nobody.
//
// An archive that iwx-archive(5) does not allow is refused with fault.Usage and the names of the entries. After
// an error, the caller removes dir.
func Unpack(ctx context.Context, file, dir string, o Options) (Stats, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, err := input.Open(ctx, file)
	if err != nil {
		return Stats{}, err
	}
	defer in.Close()
	info, err := os.Stat(file)
	if err != nil {
		return Stats{}, err
	}
	root, err := os.OpenFile(dir, openDirectory, 0)
	if err != nil {
		return Stats{}, err
	}
	defer root.Close()
	u := &unpacker{ctx: ctx, Options: o, locked: map[string]uint32{}, links: links{aside: map[string]string{}}, buffer: make([]byte, chunkSize)}
	u.MaxBytes, u.MaxEntries = cmp.Or(o.MaxBytes, MaxBytes), cmp.Or(o.MaxEntries, MaxEntries)
	u.at = cursor{root: int(root.Fd()), created: func() error { return u.reserve(1, blockSize) }}
	if u.space, u.inodes, err = Room(dir); err != nil {
		return Stats{}, err
	}
	stream := newReadAhead(ctx, &progress{Reader: in, total: info.Size(), report: o.Progress})
	defer stream.Close()
	defer cancel() // ends a read from a pipe
	// Two CRCs give 64 bits at little cost. Whoever forges a collision only gets their own archive skipped.
	high, low := crc32.NewIEEE(), crc32.New(crc32.MakeTable(crc32.Castagnoli))
	err = unprivileged(root, func() error {
		err := u.extract(io.TeeReader(stream, io.MultiWriter(high, low)), "")
		if err == nil {
			err = u.finishLinks()
		}
		return cmp.Or(err, u.at.close())
	})
	if err == nil {
		err = u.lockDirectories()
	}
	if err == nil {
		err = hoist(dir)
	}
	if err == nil {
		u.stats.Digest = fmt.Sprintf("%08x%08x", high.Sum32(), low.Sum32())
	}
	u.stats.Skipped = u.notes.all()
	return u.stats, errors.Join(append(u.refused, err)...)
}

// lockDirectories takes away the owner's permissions that were only needed to fill the directories. Nobody but root
// could use or remove them afterwards.
func (u *unpacker) lockDirectories() error {
	if os.Geteuid() != 0 {
		return nil
	}
	for name, mode := range u.locked { // No entry can replace a directory, so these paths have no links.
		if err := unix.Fchmodat(u.at.root, name, mode, 0); err != nil {
			return u.explain(name, err)
		}
	}
	return nil
}

const blockSize = 4096

type unpacker struct {
	Options
	ctx    context.Context
	at     cursor
	buffer []byte
	stats  Stats
	notes  notes
	last   string // the name of the latest entry

	refused    []error
	locked     map[string]uint32 // the modes of the directories whose owner lacks a permission
	lockedSize int               // of their names

	space, inodes int64 // what the archive may use
	usedSpace     int64
	usedInodes    int64
	sparse        int64 // the apparent size of sparse files

	links
}

// Room returns how many bytes and inodes an archive may use in dir. It leaves a little for the running sites.
func Room(dir string) (space, inodes int64, err error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return 0, 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	space, inodes = roomOf(&fs)
	return space, inodes, nil
}

// roomOf is Room for the figures of a file system. If there is no limit, those are zero or too large for an int64: CephFS
// has 2^64-1 free inodes, and Amazon EFS 8 EiB of space.
func roomOf(fs *unix.Statfs_t) (space, inodes int64) {
	const unlimited = 1 << 62
	space, inodes = unlimited, unlimited
	if fs.Blocks != 0 {
		space = int64(min(fs.Bavail*uint64(fs.Bsize), unlimited))
	}
	if fs.Files != 0 {
		inodes = int64(min(fs.Ffree, unlimited))
	}
	return space - min(space/20, 1<<30), inodes - inodes/20
}

// reserve accounts for new files and their space.
func (u *unpacker) reserve(inodes, size int64) error {
	u.usedInodes += inodes
	u.usedSpace += (size + blockSize - 1) / blockSize * blockSize
	switch {
	case u.usedInodes > u.MaxEntries:
		return excess(fmt.Sprintf("exceeds the limit of %d entries", u.MaxEntries))
	case u.usedSpace > u.space:
		return excess(fmt.Sprintf("does not fit: the archive unpacks to more than the free space, %d MiB", u.space>>20))
	case u.usedInodes > u.inodes:
		return excess(fmt.Sprintf("does not fit: the file system has only %d free inodes", u.inodes))
	}
	return nil
}

// grow accounts for data.
func (u *unpacker) grow(size int64) error {
	if size > u.MaxBytes-u.stats.Bytes {
		return excess(fmt.Sprintf("exceeds the limit of %d MiB for all files", u.MaxBytes>>20))
	}
	u.stats.Bytes += size
	return u.reserve(0, size)
}

// A refusal is why an entry is not allowed. It completes a sentence that begins with the entry's name.
type refusal string

func (r refusal) Error() string { return string(r) }

// An excess is like a refusal, for a limit. Nothing more is unpacked after it.
type excess string

func (e excess) Error() string { return string(e) }

// isFatal reports whether an entry's error ends the unpacking. It collects refusals, so that all can be fixed at once.
func (u *unpacker) isFatal(name string, err error) bool {
	switch err.(type) {
	case refusal, notDirectory:
		if len(u.refused) < maxNotes {
			u.refused = append(u.refused, u.explain(name, err))
			return false
		}
	}
	return err != nil
}

// unreadable marks an error as one of reading the archive.
type unreadable struct{ error }

// explain turns an error about an entry into a message.
func (u *unpacker) explain(name string, err error) error {
	if err == nil || u.ctx.Err() != nil {
		return cmp.Or(u.ctx.Err(), err)
	}
	if through, is := errors.AsType[notDirectory](err); is {
		err = refusal(fmt.Sprintf("would be written through %.300q, which is a symbolic link or a file", string(through)))
	}
	switch err := err.(type) {
	case refusal, excess:
		refused := fault.New(fault.Usage, "entry %.300q %s", name, err)
		if strings.HasPrefix(err.Error(), "does not fit") {
			return fault.Hint(refused, "free some space on the shared storage")
		}
		return fault.Hint(refused, "remove it from the account and create the archive again; see iwx-archive(5)")
	case unreadable:
		return u.damaged(err.error)
	case *fault.Error:
		return err
	}
	return fault.Errorf("unpacking %.300q: %w", name, err)
}

func (u *unpacker) damaged(err error) error {
	_, isFault := errors.AsType[*fault.Error](err)
	_, isSystem := errors.AsType[*os.PathError](err)
	switch {
	case isFault || isSystem:
		return err
	case u.last == "":
		return fault.Hint(fault.New(fault.Usage, "not a tar archive, or damaged at its start"), "expected a cPanel account archive, or the output of iwx-site export")
	case errors.Is(err, io.ErrUnexpectedEOF):
		err = fault.New(fault.Usage, "the archive is truncated at %.300q", u.last)
	default:
		err = fault.New(fault.Usage, "the archive is damaged at %.300q: %w", u.last, err)
	}
	return fault.Hint(err, "copy it again, or create a new one")
}

// extract unpacks a tar stream. prefix is "", or for a nested archive the directory that it stands for.
func (u *unpacker) extract(stream io.Reader, prefix string) error {
	r := tar.NewReader(unfinished{stream})
	for {
		h, err := r.Next()
		switch {
		case u.ctx.Err() != nil:
			return u.ctx.Err()
		case err == io.EOF:
			return u.drain(stream)
		case err != nil && err != tar.ErrInsecurePath:
			return u.damaged(err)
		}
		u.last = prefix + h.Name
		if err := u.entry(r, h, prefix); u.isFatal(prefix+h.Name, err) {
			return u.explain(prefix+h.Name, err)
		}
	}
}

// drain reads the padding after the last entry, which also verifies the checksum of the compression.
func (u *unpacker) drain(stream io.Reader) error {
	const most = 64 << 20
	for total := 0; ; {
		n, err := stream.Read(u.buffer)
		if total += n; total > most || !isZero(u.buffer[:n]) {
			return u.damaged(errors.New("it continues after its end"))
		}
		if err == io.EOF || err == gzip.ErrHeader { // the latter is padding after the compressed data
			return nil
		} else if err != nil {
			return u.explain("", unreadable{err})
		}
	}
}

func isZero(data []byte) bool {
	return len(data) == 0 || data[0] == 0 && bytes.Equal(data[1:], data[:len(data)-1])
}

func (u *unpacker) entry(r io.Reader, h *tar.Header, prefix string) error {
	if u.stats.Entries++; u.stats.Entries > u.MaxEntries {
		return excess(fmt.Sprintf("exceeds the limit of %d entries", u.MaxEntries))
	}
	const volumeLabel = 'V'
	if h.Typeflag == tar.TypeXGlobalHeader || h.Typeflag == volumeLabel {
		return u.grow(h.Size)
	}
	name, why := cleanName(h.Name)
	if why != "" {
		return refusal(why)
	}
	if name == "" && h.Typeflag != tar.TypeDir {
		return refusal("has no name")
	}
	if name = strings.TrimSuffix(prefix+name, "/"); name == "" || strings.HasPrefix(name, "._") && h.Typeflag == tar.TypeReg {
		return nil // The latter is what macOS puts beside the top directory.
	}
	if err := u.checkAside(name); err != nil {
		return err
	}
	switch h.Typeflag {
	case tar.TypeDir:
		return u.directory(name, h)
	case tar.TypeReg, tar.TypeCont, tar.TypeGNUSparse:
		if p := placeOf(name); p.tree == "" && p.rest == nestedHome && !isSparse(h) {
			return u.extract(r, p.top+panelHome+"/")
		}
		return u.file(name, h, r)
	case tar.TypeSymlink:
		return u.symlink(name, h.Linkname, timespec(h.ModTime))
	case tar.TypeLink:
		return u.hardLink(name, h, prefix)
	case tar.TypeFifo:
		u.notes.add("%.300q is a named pipe", name[len(placeOf(name).top):])
		return nil
	case tar.TypeChar, tar.TypeBlock:
		u.notes.add("%.300q is a device", name[len(placeOf(name).top):])
		return nil
	}
	return refusal(fmt.Sprintf("has the unsupported type %q", h.Typeflag))
}

func (u *unpacker) directory(name string, h *tar.Header) error {
	fd, err := u.at.enter(name + "/")
	if err != nil {
		return err
	}
	u.at.open[len(u.at.open)-1].mtime = timespec(h.ModTime)
	if delete(u.locked, name); h.Mode&0o700 != 0o700 && placeOf(name).isUsers() {
		u.locked[name] = uint32(h.Mode & 0o3777)
		if u.lockedSize += len(name); u.lockedSize > maxAccount {
			return excess(fmt.Sprintf("exceeds the limit of %d MiB for the paths of read-only directories", maxAccount>>20))
		}
	}
	return unix.Fchmod(fd, uint32(h.Mode&0o3777|0o700))
}

// create has f create an entry in its directory. As with tar(1), a later entry replaces an earlier one.
func (u *unpacker) create(name string, f func(dir int, base string) error) error {
	parent, base := path.Split(name)
	dir, err := u.at.enter(parent)
	if err != nil {
		return err
	}
	if err := u.reserve(1, 0); err != nil {
		return err
	}
	if err := f(dir, base); err != unix.EEXIST {
		return err
	}
	if err := unix.Unlinkat(dir, base, 0); err == unix.EISDIR {
		return refusal("would replace a directory")
	} else if err != nil {
		return err
	}
	return f(dir, base)
}

func (u *unpacker) file(name string, h *tar.Header, r io.Reader) error {
	sparse := isSparse(h)
	switch {
	case sparse && h.Size > maxSparse-u.sparse:
		return excess(fmt.Sprintf("exceeds the limit of %d GiB for sparse files", maxSparse>>30))
	case sparse:
		u.sparse += h.Size
	default:
		if err := u.grow(h.Size); err != nil {
			return err
		}
	}
	p := placeOf(name)
	write := !u.Skim || p.describes() && (h.Size <= maxAccount || essential().MatchString(p.rest))
	mode := uint32(h.Mode & 0o777)
	if !p.isUsers() {
		mode |= 0o400
	} else if h.Mode&(unix.S_ISUID|unix.S_ISGID) != 0 {
		u.stats.SetID++
		u.stats.FirstSetID = cmp.Or(u.stats.FirstSetID, name[len(p.top):])
	}
	err := u.create(name, func(dir int, base string) error {
		fd, err := unix.Openat(dir, base, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
		if err != nil {
			return err
		}
		err = u.fill(fd, r, h.Size, sparse, write)
		return cmp.Or(err, unix.Fchmod(fd, mode), unix.Close(fd), setTime(dir, base, timespec(h.ModTime)))
	})
	if err == nil && p.tree == "" {
		u.learn(p.rest, path.Base(name))
	}
	return err
}

// fill copies size bytes to a new file. In a sparse file, blocks of zeros become holes.
func (u *unpacker) fill(fd int, r io.Reader, size int64, sparse, write bool) error {
	for offset := int64(0); offset < size; {
		data := u.buffer[:min(size-offset, chunkSize)]
		if _, err := io.ReadFull(r, data); err != nil {
			return unreadable{err}
		}
		if err := u.ctx.Err(); err != nil {
			return err
		}
		for len(data) > 0 {
			n, hole := len(data), false
			if sparse {
				n, hole = run(data)
			}
			if sparse && !hole {
				if err := u.grow(int64(n)); err != nil {
					return err
				}
			}
			if write && !hole {
				if err := writeAt(fd, data[:n], offset); err != nil {
					return err
				}
			}
			data, offset = data[n:], offset+int64(n)
		}
	}
	if sparse || !write {
		return unix.Ftruncate(fd, size)
	}
	return nil
}

// run returns the length of the leading blocks of data that are all empty, or all not.
func run(data []byte) (n int, empty bool) {
	block := func(i int) []byte { return data[i:min(i+blockSize, len(data))] }
	for empty = isZero(block(0)); n < len(data) && isZero(block(n)) == empty; {
		n += len(block(n))
	}
	return n, empty
}

func writeAt(fd int, data []byte, offset int64) error {
	for len(data) > 0 {
		n, err := unix.Pwrite(fd, data, offset)
		if err == unix.EINTR {
			continue
		} else if err != nil {
			return err
		}
		data, offset = data[n:], offset+int64(n)
	}
	return nil
}

// hoist replaces a single top directory by its contents.
func hoist(dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	top, err := List(root, ".")
	if err != nil || len(top) != 1 || !top[0].IsDir() || isTopLevel(top[0].Name()) {
		return err
	}
	entries, err := List(root, top[0].Name())
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Name() == top[0].Name() { // such as a top directory "mysql.sql"
			return fault.Hint(fault.New(fault.Usage, "the top directory %.300q has an entry of its own name", e.Name()), "rename it and create the archive again")
		}
		if err := root.Rename(path.Join(top[0].Name(), e.Name()), e.Name()); err != nil {
			return err
		}
	}
	return root.Remove(top[0].Name())
}

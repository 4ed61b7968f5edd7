package archive

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// A Writer writes an archive that Unpack accepts. Call Account first, and Close last.
type Writer struct {
	// Skipped has a sentence for each entry that Tree has left out or changed.
	Skipped []string

	// SQLite is nil to store the files of SQLite databases like any others.
	SQLite *SQLite

	compressor io.WriteCloser // nil for none
	out        *bufio.Writer
	tar        *tar.Writer
	buffer     []byte
	notes      notes
	homes      []home
	linked     map[inode]string // the first name of each file with several
	sparse     int64            // the apparent size of sparse files
}

type inode struct{ device, number uint64 }

// NewWriter returns a Writer to w. compression is "", "gzip" or "zstd".
func NewWriter(w io.Writer, compression string) (a *Writer, err error) {
	a = &Writer{buffer: make([]byte, chunkSize), linked: map[inode]string{}}
	switch compression {
	case "":
	case "gzip":
		a.compressor = gzip.NewWriter(w)
	case "zstd":
		a.compressor, err = zstd.NewWriter(w, zstd.WithEncoderConcurrency(2))
	default:
		err = fault.New(fault.Usage, "unknown compression %q: expected gzip or zstd", compression)
	}
	if err != nil {
		return nil, err
	}
	if a.compressor != nil {
		w = a.compressor
	}
	a.out = bufio.NewWriterSize(w, chunkSize)
	a.tar = tar.NewWriter(a.out)
	return a, nil
}

// Account writes the description. It fails if Read would refuse it, and does not change it.
func (w *Writer) Account(a *Account) error {
	data, err := json.MarshalIndent(a.ForFile(), "", "  ")
	if err != nil {
		return err
	}
	copied, err := decode(data)
	if err == nil {
		err = copied.Check()
	}
	if err != nil {
		return fault.New(fault.Failed, "the account %s cannot be exported: %w", a.User, err)
	}
	w.homes = append(w.homes, lists.Map(site.OldHomePaths(a.OldHome), oldHome)...)
	if err := w.tar.WriteHeader(&tar.Header{Name: AccountFile, Mode: 0o600, Size: int64(len(data) + 1), ModTime: time.Unix(1, 0)}); err != nil {
		return err
	}
	_, err = w.tar.Write(append(data, '\n'))
	return err
}

// File adds the regular file at the path file, such as a dump, as name.
func (w *Writer) File(name, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := w.tar.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: info.Size(), ModTime: info.ModTime().Truncate(time.Second)}); err != nil {
		return err
	}
	_, err = io.CopyN(w.tar, f, info.Size())
	return fault.Wrap(err, "archiving %s", file)
}

// Tree adds the directory dir as name: FilesDir, or a directory below MailDir. Only root may be able to replace dir and
// its parents. Below it, no link is followed, and files may change or vanish meanwhile. skip gets each path relative
// to dir; a directory is skipped with its contents.
//
// Absolute links into the user's files become relative. What Unpack would refuse is listed in Skipped.
func (w *Writer) Tree(ctx context.Context, name, dir string, skip func(relative string) bool) error {
	f, err := os.OpenFile(dir, openDirectory, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	t := &treeWriter{Writer: w, ctx: ctx, top: name, skip: skip, homes: w.homes}
	if name == FilesDir {
		t.homes = append([]home{{path.Clean(dir), "."}}, t.homes...)
	}
	err = t.directory(f, name)
	w.Skipped = w.notes.all()
	return fault.Wrap(err, "archiving %s", dir)
}

// Close ends the archive. It does not close the underlying writer.
func (w *Writer) Close() error {
	err := cmp.Or(w.tar.Close(), w.out.Flush())
	if w.compressor != nil {
		err = cmp.Or(err, w.compressor.Close())
	}
	return err
}

type treeWriter struct {
	*Writer
	ctx   context.Context
	top   string
	skip  func(relative string) bool
	homes []home
}

func header(kind byte, name string, st *unix.Stat_t) *tar.Header {
	return &tar.Header{Typeflag: kind, Name: name, Mode: int64(st.Mode & 0o777), ModTime: time.Unix(int64(st.Mtim.Sec), 0)}
}

func (t *treeWriter) directory(f *os.File, name string) error {
	fd := int(f.Fd())
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	h := header(tar.TypeDir, name+"/", &st)
	h.Mode = int64(st.Mode & 0o3777)
	if err := t.tar.WriteHeader(h); err != nil {
		return err
	}
	for {
		bases, err := f.Readdirnames(1024)
		if err == io.EOF || isGone(err) {
			return nil
		} else if err != nil {
			return err
		}
		for _, base := range bases {
			if err := t.ctx.Err(); err != nil {
				return err
			}
			err := t.entry(f, base, name+"/"+base)
			if isGone(err) {
				t.notes.add("%.300q was removed or replaced during the export", name+"/"+base)
			} else if err != nil {
				return err
			}
		}
	}
}

// isGone reports whether an error means that an entry is no longer what it was a moment ago.
func isGone(err error) bool {
	if e, is := err.(*os.PathError); is && strings.HasPrefix(e.Op, "readdir") {
		err = e.Err
	}
	switch err {
	case unix.ENOENT, unix.ELOOP, unix.ENOTDIR, unix.ENXIO, unix.EINVAL, unix.ESTALE:
		return true
	}
	return false
}

func (t *treeWriter) entry(parent *os.File, base, name string) error {
	dir := int(parent.Fd())
	if t.skip(name[len(t.top)+1:]) {
		return nil
	}
	if _, why := cleanName(name + "/"); why != "" {
		t.notes.add("%.300q %s", name, why)
		return nil
	}
	var st unix.Stat_t
	if err := unix.Fstatat(dir, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		fd, err := unix.Openat(dir, base, openDirectory, 0)
		if err != nil {
			return err
		}
		f := os.NewFile(uintptr(fd), name)
		defer f.Close()
		return t.directory(f, name)
	case unix.S_IFREG:
		if t.SQLite != nil && t.top == FilesDir {
			return t.userFile(parent, base, name, &st)
		}
		return t.regular(dir, base, name)
	case unix.S_IFLNK:
		n, err := unix.Readlinkat(dir, base, t.buffer)
		if err != nil {
			return err
		}
		h := header(tar.TypeSymlink, name, &st)
		target, keep := judge(placeOf(name), string(t.buffer[:n]), t.homes)
		if h.Linkname = target; keep && len(target) <= maxPath {
			return t.tar.WriteHeader(h)
		}
		t.notes.add("%.300q is a symbolic link to %.300q, outside the user's files", name, t.buffer[:n])
	default:
		t.notes.add("%.300q is a socket, a named pipe or a device", name)
	}
	return nil
}

// regular adds the file base of the open directory dir as it is.
func (t *treeWriter) regular(dir int, base, name string) error {
	fd, err := unix.Openat(dir, base, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return t.file(fd, name)
}

func (t *treeWriter) file(fd int, name string) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return unix.ENOENT
	}
	if st.Mode&(unix.S_ISUID|unix.S_ISGID) != 0 {
		t.notes.add("%.300q has lost its setuid or setgid bit", name)
	}
	h := header(tar.TypeReg, name, &st)
	id := inode{uint64(st.Dev), st.Ino}
	if first, found := t.linked[id]; found && st.Nlink > 1 {
		h.Typeflag, h.Linkname = tar.TypeLink, first
		return t.tar.WriteHeader(h)
	}
	parts, sparse := extents(fd, &st)
	if sparse {
		if st.Size > maxSparse-t.sparse {
			t.notes.add("%.300q exceeds the limit of %d GiB for sparse files", name, maxSparse>>30)
			return nil
		}
		t.sparse += st.Size
	}
	const mostLinked = 1_000_000 // further files are stored once for each name
	if st.Nlink > 1 && len(t.linked) < mostLinked {
		t.linked[id] = name
	}
	if h.Size = st.Size; sparse {
		return t.sparseFile(fd, h, parts)
	}
	if err := t.tar.WriteHeader(h); err != nil {
		return err
	}
	return t.copy(t.tar, fd, name, parts)
}

// An extent is a part of a file that is not a hole.
type extent struct{ offset, length int64 }

// extents returns the parts of a file to store, and whether there are holes between them.
func extents(fd int, st *unix.Stat_t) (parts []extent, sparse bool) {
	const leastHoles, most = 64 << 10, 20_000 // package tar reads a map of up to 1 MiB
	whole := []extent{{0, st.Size}}
	if st.Size-st.Blocks*512 < leastHoles {
		return whole, false
	}
	for end := int64(0); end < st.Size; {
		start, err := unix.Seek(fd, end, unix.SEEK_DATA)
		if err == unix.ENXIO || start >= st.Size {
			break
		}
		if err == nil {
			end, err = unix.Seek(fd, start, unix.SEEK_HOLE)
		}
		if err != nil || end <= start {
			return whole, false
		}
		if end = min(end, st.Size); len(parts) == most {
			end = st.Size
		}
		parts = append(parts, extent{start, end - start})
	}
	if len(parts) == 1 && parts[0] == whole[0] { // the file system compresses
		return whole, false
	}
	return append(parts, extent{st.Size, 0}), true
}

// sparseFile writes an entry in GNU tar's sparse format 1.0, in which the content begins with a map of the extents.
// Package tar reads that format, but drops its PAX records when it writes, so they are given other names at first.
func (t *treeWriter) sparseFile(fd int, h *tar.Header, parts []extent) error {
	const block = 512
	padding := func(size int64) []byte { return make([]byte, -size&(block-1)) }
	h.PAXRecords = map[string]string{"GNU_sparse.major": "1", "GNU_sparse.minor": "0", "GNU_sparse.realsize": strconv.FormatInt(h.Size, 10)}
	table := fmt.Appendf(nil, "%d\n", len(parts))
	h.Size = 0
	for _, part := range parts {
		table = fmt.Appendf(table, "%d\n%d\n", part.offset, part.length)
		h.Size += part.length
	}
	table = append(table, padding(int64(len(table)))...)
	h.Size += int64(len(table))
	var head bytes.Buffer
	if err := cmp.Or(t.tar.Flush(), tar.NewWriter(&head).WriteHeader(h)); err != nil {
		return err
	}
	t.out.Write(head.Next(block)) // out remembers an error
	t.out.Write(bytes.Replace(head.Bytes(), []byte("GNU_"), []byte("GNU."), len(h.PAXRecords)))
	t.out.Write(table)
	if err := t.copy(t.out, fd, h.Name, parts); err != nil {
		return err
	}
	_, err := t.out.Write(padding(h.Size))
	return err
}

// copy writes the parts of a file. The header has promised their size, so zeros make up for a file that has shrunk.
func (t *treeWriter) copy(w io.Writer, fd int, name string, parts []extent) error {
	shrunk := false
	for _, part := range parts {
		for part.length > 0 {
			data := t.buffer[:min(part.length, chunkSize)]
			n, err := unix.Pread(fd, data, part.offset)
			if err == unix.EINTR {
				continue
			} else if err != nil {
				return &os.PathError{Op: "read", Path: name, Err: err}
			}
			if n == 0 {
				clear(data)
				n, shrunk = len(data), true
			}
			if _, err := w.Write(data[:n]); err != nil || t.ctx.Err() != nil {
				return cmp.Or(t.ctx.Err(), fault.Wrap(err, "writing the archive"))
			}
			part.offset, part.length = part.offset+int64(n), part.length-int64(n)
		}
	}
	if shrunk {
		t.notes.add("%.300q shrank during the export, and is padded with zeros", name)
	}
	return nil
}

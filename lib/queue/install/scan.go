package install

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/queue"
	"iwx/lib/queue/filelint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Limits of a push. They apply to what it changes.
const (
	MaxChanged = 50_000    // files, links and directories
	MaxFile    = 8 << 20   // bytes
	MaxTotal   = 256 << 20 // bytes
)

// TooMuch is the hint for files that exceed a limit.
const TooMuch = "put the data on the shared storage, and queue a command that copies it from there"

// Files has items by their paths.
type Files map[string]queue.Item

// Found is what a server has at a path.
type Found struct {
	queue.Item           // its version; a file that is too large to be pushed has no digest
	IsManaged  bool      // iwx writes this file on each server
	IsLinked   bool      // the file has further names
	Size       int64     // in bytes
	Written    time.Time // when its content last changed
	Changed    time.Time // when anything of it last changed
}

// stamp changes whenever a file does, unless that is within the resolution of the file system's clock.
type stamp struct {
	Device, Inode    uint64
	Size             int64
	Written, Changed int64
}

func stampOf(info fs.FileInfo) stamp {
	stat := info.Sys().(*syscall.Stat_t)
	return stamp{uint64(stat.Dev), stat.Ino, stat.Size, stat.Mtim.Nano(), stat.Ctim.Nano()}
}

// isFresh reports whether a file has changed so recently that it could change again with the same stamp.
func (s stamp) isFresh() bool { return wait.FileAge(time.Unix(0, s.Changed)) < 2*time.Second }

// digested is what a Scanner remembers of a file's content.
type digested struct {
	Digest    [queue.ShortDigest]byte
	IsManaged bool
	isUsed    bool
}

// Scanner finds the versions of a server's files. It reads each file again only after that has changed.
type Scanner struct {
	Root string
	Key  queue.DigestKey

	digests  map[stamp]digested
	hasGrown bool
	users    map[uint32]string
	groups   map[uint32]string
}

// NewScanner returns a scanner that has read nothing yet.
func NewScanner(root string, key queue.DigestKey) *Scanner {
	return &Scanner{Root: root, Key: key, digests: map[stamp]digested{}, users: map[uint32]string{}, groups: map[uint32]string{}}
}

// savedDigests is the file in which a scanner passes on what it has read.
type savedDigests struct {
	Proof   []byte // of the key
	Stamps  []stamp
	Digests []digested
}

// Load adds what Save has written. A file that is missing or damaged only costs time.
func (s *Scanner) Load(file string) {
	var saved savedDigests
	if ReadGob(file, &saved) != nil || !bytes.Equal(saved.Proof, s.Key.Of(nil)) || len(saved.Stamps) != len(saved.Digests) {
		return
	}
	s.digests = make(map[stamp]digested, len(saved.Stamps))
	for i, stamp := range saved.Stamps {
		s.digests[stamp] = saved.Digests[i]
	}
}

// Save writes what the scanner has read to a file, if there is anything new.
func (s *Scanner) Save(file string) error {
	if !s.hasGrown {
		return nil
	}
	s.hasGrown = false
	saved := savedDigests{Proof: s.Key.Of(nil)}
	for stamp, known := range s.digests {
		saved.Stamps, saved.Digests = append(saved.Stamps, stamp), append(saved.Digests, known)
	}
	return WriteGob(file, saved)
}

// Trim forgets the files that it has not seen since the last call, and the names of all owners.
func (s *Scanner) Trim() {
	maps.DeleteFunc(s.digests, func(_ stamp, known digested) bool { return !known.isUsed })
	for stamp, known := range s.digests {
		known.isUsed = false
		s.digests[stamp] = known
	}
	clear(s.users)
	clear(s.groups)
}

// Stat is like Look, but leaves out the content of a file. It returns what Digest needs to add that.
func (s *Scanner) Stat(ctx context.Context, path string, follow bool) (Found, fs.FileInfo, error) {
	stat := os.Lstat
	if follow {
		stat = os.Stat
	}
	info, err := stat(s.Root + path)
	if isAbsence(err) {
		return Found{Item: queue.Gone(path)}, nil, ctx.Err()
	}
	if err != nil {
		return Found{}, nil, err
	}
	raw := info.Sys().(*syscall.Stat_t)
	found := Found{
		Item: queue.Item{Kind: kindOf(info), Path: path, Mode: raw.Mode & 0o7777, UID: raw.Uid, GID: raw.Gid},
		Size: raw.Size, IsLinked: !info.IsDir() && raw.Nlink > 1, Written: info.ModTime(), Changed: time.Unix(raw.Ctim.Unix()),
	}
	if found.Kind == queue.ItemLink {
		target, _ := os.Readlink(s.Root + path) // A link that has just gone differs from any other.
		found.Content = []byte(target)
	}
	found.Owner, found.Group, err = s.Names(ctx, found.UID, found.GID)
	return found, info, errors.Join(err, ctx.Err())
}

// Look returns what is at a path, or with follow at the end of its symbolic links.
func (s *Scanner) Look(ctx context.Context, path string, follow bool) (Found, error) {
	found, info, err := s.Stat(ctx, path, follow)
	if err != nil {
		return found, err
	}
	return found, s.Digest(&found, info)
}

// Digest completes a result of Stat.
func (s *Scanner) Digest(found *Found, info fs.FileInfo) error {
	if found.Kind != queue.ItemFile || found.Size > MaxFile {
		return nil
	}
	stamp := stampOf(info)
	known, isKnown := s.digests[stamp]
	if !isKnown {
		isFresh := stamp.isFresh()
		content, err := readFile(s.Root+found.Path, found.Size)
		if isAbsence(err) {
			found.Item = queue.Gone(found.Path)
			return nil
		}
		if err != nil {
			return err
		}
		known = digested{Digest: [queue.ShortDigest]byte(s.Key.Of(content)), IsManaged: filelint.Managed("", content)}
		isKnown = !isFresh
		s.hasGrown = s.hasGrown || isKnown
	}
	if isKnown && !known.isUsed {
		known.isUsed = true
		s.digests[stamp] = known
	}
	found.Content, found.IsManaged = bytes.Clone(known.Digest[:]), known.IsManaged
	return nil
}

// Names returns the names of a user and a group, or the number for one that has none.
func (s *Scanner) Names(ctx context.Context, uid, gid uint32) (owner, group string, err error) {
	if s.users[uid] == "" {
		user, err := host.LookupUser(ctx, fmt.Sprint(uid))
		if errors.Is(err, host.ErrNoAccount) {
			user.Name = fmt.Sprint(uid)
		} else if err != nil {
			return "", "", err
		}
		s.users[uid] = user.Name
	}
	if s.groups[gid] == "" {
		name, _, err := host.LookupGroup(ctx, fmt.Sprint(gid))
		if errors.Is(err, host.ErrNoAccount) {
			name = fmt.Sprint(gid)
		} else if err != nil {
			return "", "", err
		}
		s.groups[gid] = name
	}
	return s.users[uid], s.groups[gid], nil
}

// Override returns a function that gives an item the mode and the owner of a rule. It looks the owner up on this server,
// so that every node gets the same IDs.
func (s *Scanner) Override(ctx context.Context, rule queue.Rule) (_ func(*queue.Item), err error) {
	var wanted queue.Item
	if rule.Mode != "" {
		if wanted.Mode, err = ParseMode(rule.Mode); err != nil {
			return nil, err
		}
	}
	name, group, hasGroup := strings.Cut(rule.Owner, ":")
	if name != "" {
		user, err := host.LookupUser(ctx, name)
		if err != nil {
			return nil, explainUnknown("user", "passwd", name, err)
		}
		wanted.UID, wanted.GID = user.UID, user.GID
	}
	if hasGroup {
		if _, wanted.GID, err = host.LookupGroup(ctx, group); err != nil {
			return nil, explainUnknown("group", "group", group, err)
		}
	}
	if rule.Owner != "" {
		wanted.Owner, wanted.Group, err = s.Names(ctx, wanted.UID, wanted.GID)
	}
	return func(item *queue.Item) {
		if rule.Mode != "" && item.Kind == queue.ItemFile {
			item.Mode = wanted.Mode
		}
		if name != "" {
			item.Owner, item.UID = wanted.Owner, wanted.UID
		}
		if rule.Owner != "" {
			item.Group, item.GID = wanted.Group, wanted.GID
		}
	}, err
}

func explainUnknown(what, database, name string, err error) error {
	if !errors.Is(err, host.ErrNoAccount) {
		return err
	}
	return fault.Hint(fault.New(fault.Usage, "this server has no %s %q%s", what, name, host.FilesOnly(err)),
		"look it up: getent %s %s", database, queue.Quote(name))
}

func kindOf(info fs.FileInfo) queue.ItemKind {
	switch mode := info.Mode(); {
	case mode.IsDir():
		return queue.ItemDir
	case mode.IsRegular():
		return queue.ItemFile
	case mode&fs.ModeSymlink != 0:
		return queue.ItemLink
	}
	return ""
}

func isAbsence(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// readFile returns the content of a file, through any links. size is only a guess, since the file may change.
func readFile(file string, size int64) ([]byte, error) {
	// A FIFO that has just taken the file's place must not block.
	f, err := os.OpenFile(file, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readAll(f, size)
}

func readAll(f *os.File, size int64) ([]byte, error) {
	var content bytes.Buffer
	content.Grow(int(min(size, MaxFile)) + bytes.MinRead)
	if _, err := content.ReadFrom(io.LimitReader(f, MaxFile+1)); err != nil {
		return nil, err
	}
	if content.Len() > MaxFile {
		return nil, ErrTooLarge(f.Name())
	}
	return content.Bytes(), nil
}

// ErrTooLarge returns the error for a file that exceeds MaxFile.
func ErrTooLarge(file string) error {
	return fault.Hint(fault.New(fault.Usage, "%s exceeds the limit of %s per file", file, human.Size(MaxFile)), TooMuch)
}

// ErrChanging is the error of ReadFile for a file that another program is writing.
var ErrChanging = errors.New("it is being written")

// ReadFile returns the content of a regular file that is small enough to be pushed. It follows links.
func (n Node) ReadFile(path string) ([]byte, error) {
	file := filepath.Join(n.Root, path)
	if info, err := os.Stat(file); err == nil && !info.Mode().IsRegular() {
		return nil, fault.New(fault.Failed, "%s is not a regular file", file)
	}
	f, err := os.OpenFile(file, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	before, err := f.Stat()
	if err != nil {
		return nil, err
	}
	// The kernel refuses a read lease while the file is open for writing, and holds off writers until it is closed here.
	if stampOf(before).isFresh() {
		if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK); errors.Is(err, unix.EAGAIN) {
			return nil, ErrChanging
		}
	}
	content, err := readAll(f, before.Size())
	if err != nil {
		return nil, err
	}
	after, err := f.Stat()
	if err == nil && stampOf(after) != stampOf(before) {
		return nil, ErrChanging
	}
	return content, err
}

// Versions returns what this server has at the paths of the items, and for each ItemTree what else is in that directory.
// A file has its SHA-256 as the content. Unless the item is a link or is gone, links are followed.
func (n Node) Versions(ctx context.Context, items []queue.Item) (Files, error) {
	scanner, found, asked := NewScanner(n.Root, nil), Files{}, map[string]bool{}
	add := func(path string, follow bool) error {
		version, _, err := scanner.Stat(ctx, path, follow)
		if err != nil || version.Kind == queue.ItemGone {
			return err
		}
		if version.Kind == queue.ItemFile {
			if content, err := readFile(n.Root+path, version.Size); err == nil {
				version.Content = new(sha256.Sum256(content))[:]
			}
		}
		found[path] = version.Item
		return nil
	}
	var trees []string
	for _, item := range items {
		asked[item.Path] = true
		if item.Kind == queue.ItemParent {
			continue
		}
		if err := add(item.Path, item.Kind != queue.ItemLink && item.Kind != queue.ItemGone); err != nil {
			return nil, err
		}
		if item.Kind == queue.ItemTree {
			trees = append(trees, item.Path)
		}
	}
	extras, err := n.Extras(trees, func(path string) bool { return asked[path] })
	if err != nil {
		return nil, err
	}
	for _, path := range extras {
		if err := add(path, false); err != nil {
			return nil, err
		}
	}
	return found, nil
}

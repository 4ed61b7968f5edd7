package statebackup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// CopyKind is the kind of the items of a profile that have a node keep copies of
// the manager's backups. A document has at most one.
const CopyKind = "backup"

// copyName is the one item's name: it stays while the files come and go, so that
// the last copy is not taken back before there is a newer one.
const copyName = "daily"

// Limits that a node checks before it makes a copy.
const (
	maxCopy  = 16 << 30 // bytes
	maxKeep  = 365
	freeLeft = 256 << 20 // bytes that a copy leaves on the disk
)

// Copy is the spec of the item: it names the last backup.
type Copy struct {
	File   string `json:"file,omitempty"` // "": no backup is available; the node keeps its copies
	Size   int64  `json:"size,omitempty"` // bytes
	SHA256 string `json:"sha256,omitempty"`
	Keep   int    `json:"keep"` // how many copies, the newest ones
}

// Item returns the copy as an item of a profile.
func (c Copy) Item() (converge.Item, error) { return converge.Make(CopyKind, copyName, c) }

// Copier keeps a node's copies; it is the converge.Applier of CopyKind. The copies
// are encrypted to the recovery key, which no server has: a node can neither
// read nor forge them, since their hash comes
// with the profile.
type Copier struct {
	Shelf Shelf
	Fetch func(ctx context.Context, name string, w io.Writer) error // asks the manager for a backup
	Now   func() time.Time
}

// read decodes and checks the spec of the item. A file in it has to be a backup of this cluster.
func (c Copier) read(item converge.Item) (want Copy, err error) {
	if err := item.Decode(&want); err != nil {
		return want, err
	}
	if want.Keep < 1 || want.Keep > maxKeep {
		return want, fmt.Errorf("%s: the number of copies, %d, is out of range 1..%d", item, want.Keep, maxKeep)
	}
	if want.File == "" {
		return want, nil
	}
	if _, ours := c.Shelf.Time(want.File); !ours {
		return want, fmt.Errorf("%s: %.120q is not a valid backup name for cluster %s", item, want.File, c.Shelf.Cluster)
	}
	sum, err := hex.DecodeString(want.SHA256)
	if err != nil || len(sum) != sha256.Size || want.Size < 1 || want.Size > maxCopy {
		return want, fmt.Errorf("%s: invalid backup size %d or SHA-256 %.80q", item, want.Size, want.SHA256)
	}
	return want, nil
}

// Check implements converge.Applier. It compares only name and size: a copy gets its name after its hash is
// verified.
func (c Copier) Check(_ context.Context, item converge.Item) (change string, err error) {
	want, err := c.read(item)
	if err != nil {
		return "", err
	}
	list, err := c.Shelf.List(c.Now())
	if err != nil {
		return "", err
	}
	if want.File != "" && !holds(list, want) {
		return fmt.Sprintf("copy %s from the manager (%d bytes)", want.File, want.Size), nil
	}
	if len(list) > want.Keep {
		return fmt.Sprintf("remove all but %d of the %d copies in %s", want.Keep, len(list), c.Shelf.Dir), nil
	}
	return "", nil
}

func holds(list []Kept, want Copy) bool {
	return slices.ContainsFunc(list, func(k Kept) bool { return k.Name == want.File && k.Size == want.Size })
}

// Apply implements converge.Applier. It fetches the backup that the item names, unless the shelf has it, and
// removes the oldest copies.
func (c Copier) Apply(ctx context.Context, item converge.Item) error {
	want, err := c.read(item)
	if err != nil {
		return err
	}
	list, err := c.Shelf.List(c.Now())
	if err != nil {
		return err
	}
	latest := want.File
	if latest == "" && len(list) > 0 {
		latest = list[0].Name
	}
	if want.File != "" && !holds(list, want) {
		if err := c.copy(ctx, want); err != nil {
			return err
		}
	}
	return c.Shelf.Rotate(want.Keep, latest, c.Now())
}

// Remove implements converge.Applier: it deletes the copies.
func (c Copier) Remove(context.Context, converge.Item) error { return c.Shelf.Clear() }

// copy fetches a backup from the manager into a temporary file. It renames the file when size and SHA-256 are
// those in want, and the file is on the disk.
func (c Copier) copy(ctx context.Context, want Copy) error {
	if err := atomicfile.MkdirAll(c.Shelf.Dir, 0o700); err != nil {
		return err
	}
	disk, err := host.FilesystemOf(c.Shelf.Dir)
	if err != nil {
		return err
	}
	if disk.Free < uint64(want.Size)+freeLeft { // the disk also has the node's state
		return fault.Hint(fmt.Errorf("not enough space for a copy of %s: it needs %d bytes, but the disk that holds %s has %d free", want.File, want.Size, c.Shelf.Dir, disk.Free),
			"free up space: df %s", c.Shelf.Dir)
	}
	f, err := atomicfile.Create(c.Shelf.Path(want.File), 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	hash := sha256.New()
	got := &bounded{w: io.MultiWriter(f, hash), left: want.Size}
	if err := c.Fetch(ctx, want.File, got); err != nil {
		return err
	}
	if got.left != 0 {
		return fmt.Errorf("%s: the manager sent only %d of %d bytes", want.File, want.Size-got.left, want.Size)
	}
	if sum := hex.EncodeToString(hash.Sum(nil)); sum != want.SHA256 {
		return fmt.Errorf("%s: the file from the manager has SHA-256 %s, but the profile expects %s", want.File, sum, want.SHA256)
	}
	return f.Commit()
}

// bounded is a writer that fails after left bytes.
type bounded struct {
	w    io.Writer
	left int64
}

func (b *bounded) Write(p []byte) (int, error) {
	if int64(len(p)) > b.left {
		return 0, errors.New("the manager sent more data than the backup contains")
	}
	n, err := b.w.Write(p)
	b.left -= int64(n)
	return n, err
}

// Open opens a backup on the shelf for reading. name comes from a node, so the error is fs.ErrNotExist for
// any file that is not a backup of the cluster.
func (s Shelf) Open(name string) (f *os.File, size int64, err error) {
	if _, ours := s.Time(name); !ours {
		return nil, 0, fs.ErrNotExist
	}
	root, err := os.OpenRoot(s.Dir) // follows no link out of it
	if err != nil {
		return nil, 0, err
	}
	defer root.Close()
	if f, err = root.Open(name); err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fs.ErrNotExist
	}
	if err != nil {
		f.Close()
		return nil, 0, err
	}
	return f, info.Size(), nil
}

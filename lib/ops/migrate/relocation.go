package migrate

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"syscall"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// A Relocation adapts a staged copy of an account's files to another account. Imports, clones, splits and restores from
// before a split all use it, so that a site arrives in the same state whichever way it came.
type Relocation struct {
	adapter
	tree     ownership.Tree
	newOwner bool // a database password that cannot be replaced is overwritten

	// inspect is nil, or is called with each text file after it has been adapted.
	inspect func(name string, text []byte)
}

// Relocated lists the files that a Relocation has changed, and those that need the administrator's attention.
type Relocated struct {
	Changed    []string // except for iwx's own login files
	Unadapted  []string // they still name a database, a login or the directory of the old account
	Uneditable []string // those of Unadapted that are too large or serialized
	Public     []string // visitors may be able to download them, so they get no password
	Masked     []string // a password of the old account is overwritten in them
	Unmasked   []string // they have such a password, and are too large to edit
	Unlinked   []string // links that led outside the account, and are deleted
}

// NewRelocation returns the Relocation for a snapshot of the account that a site has left. former describes that
// account, with its passwords. dir is the site's present directory, and copies has its present databases by their earlier
// names.
func NewRelocation(tree ownership.Tree, former *archive.Account, dir string, copies map[string]site.Database) *Relocation {
	l := logins{passwords: map[string]string{}, hashes: map[string]string{}, copies: copies}
	for _, d := range former.Databases {
		if d.Password != "" {
			l.passwords[d.Name] = d.Password
		}
	}
	for _, u := range former.DatabaseUsers {
		l.hashes[u.Name] = u.Hash
		if u.Hash == site.UnknownHash {
			l.hashes[u.Name] = u.SHA2
		}
	}
	return &Relocation{adapter: adapter{logins: l, original: tree.Site, paths: movesOf(tree, dir)}, tree: tree, newOwner: true}
}

// Command returns a crontab or a command line for the present account.
func (r *Relocation) Command(text string) string {
	adapted, _ := r.adapt("", []byte(text))
	return string(r.mask(adapted))
}

// Files adapts the text files and the symbolic links of the copy.
func (r *Relocation) Files(ctx context.Context) (*Relocated, error) {
	if !r.tree.Has(".") { // An archive need not have any files.
		return &Relocated{}, nil
	}
	public := &ownership.Public{}
	if len(r.copies) > 0 {
		found, err := ownership.FindPublic(ctx, r.tree, []*site.Site{r.tree.Site})
		if err != nil {
			return nil, err
		}
		public = found
	}
	result := &Relocated{}
	link := func(in *os.Root, name string) error { return r.moveLink(in, name, result) }
	err := walk(ctx, r.tree.Dir, nil, link, func(in *os.Root, name string, old []byte, whole bool) error {
		text := r.moveText(public, name, old, whole, result)
		if r.inspect != nil {
			r.inspect(name, text)
		}
		if bytes.Equal(text, old) {
			return nil
		}
		return in.WriteFile(path.Base(name), text, 0o600)
	})
	for _, list := range []*[]string{&result.Changed, &result.Unadapted, &result.Uneditable, &result.Unmasked} {
		slices.Sort(*list)
		*list = slices.Compact(*list) // A large file is read in parts.
	}
	return result, err
}

// moveText returns the new text of a file, and adds the file to the result. A part of a large file stays as it is.
func (r *Relocation) moveText(public *ownership.Public, name string, old []byte, whole bool, result *Relocated) []byte {
	text, clean := r.adapt(name, old)
	if !bytes.Equal(text, old) && !isEditable(old, whole) {
		text, clean = old, false
		result.Uneditable = append(result.Uneditable, name)
	}
	if !bytes.Equal(text, old) {
		for _, d := range r.copies {
			if d.Password != "" && public.Reveals(name, text, []byte(d.Password)) {
				text = bytes.ReplaceAll(text, []byte(d.Password), nil)
				result.Public = lists.AppendNew(result.Public, name)
			}
		}
		if path.Dir(name) != site.HomeName || !bytes.Contains(text, []byte(database.LoginMark)) {
			result.Changed = append(result.Changed, name)
		}
	}
	if clean {
		return text
	}
	result.Unadapted = append(result.Unadapted, name)
	if !r.newOwner {
		return text
	}
	masked := r.mask(text)
	switch {
	case bytes.Equal(masked, text):
	case whole:
		result.Masked = append(result.Masked, name)
		return masked
	default:
		result.Unmasked = append(result.Unmasked, name)
	}
	return text
}

// moveLink makes a link into the account relative, and deletes one that leads elsewhere, as an archive does.
func (r *Relocation) moveLink(in *os.Root, name string, result *Relocated) error {
	base := path.Base(name)
	old, err := in.Readlink(base)
	if err != nil {
		return err
	}
	target, keep := archive.MoveLink(name, old, r.tree.Prefixes())
	if keep && target == old {
		return nil
	}
	info, err := in.Lstat(base)
	if err != nil {
		return err
	}
	if err := in.Remove(base); err != nil {
		return err
	}
	if !keep {
		result.Unlinked = append(result.Unlinked, name)
		return nil
	}
	if err := in.Symlink(target, base); err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t) // Web servers only follow a link that has the owner of its target.
	return in.Lchown(base, int(owner.Uid), int(owner.Gid))
}

// walk calls link for each symbolic link below dir, and use for each text file, as readText does. It skips logs, dumps,
// and files that vanish meanwhile. skips and link may be nil.
func walk(ctx context.Context, dir string, skips func(name string) bool, link func(in *os.Root, name string) error,
	use func(in *os.Root, name string, text []byte, whole bool) error) error {
	buffer := bufio.NewReaderSize(nil, appurl.MaxFile)
	return archive.WalkIn(dir, ".", func(in *os.Root, parent string, e fs.DirEntry) error {
		name := path.Join(parent, e.Name())
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case skips != nil && skips(name):
			return fs.SkipDir
		case e.Type() == fs.ModeSymlink && link != nil:
			return link(in, name)
		case !e.Type().IsRegular() || ownership.IsRecord(name):
			return nil
		}
		err := readText(buffer, in, e.Name(), func(text []byte, whole bool) error {
			return cmp.Or(use(in, name, text, whole), ctx.Err())
		})
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
}

// readText calls use with the content of a text file, or with overlapping parts of a large one. It skips other files.
func readText(buffer *bufio.Reader, in *os.Root, name string, use func(text []byte, whole bool) error) error {
	const overlap = 4 << 10
	f, err := in.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // A live file may have become a named pipe.
	if err != nil {
		return err
	}
	defer f.Close()
	head := make([]byte, overlap)
	if n, _ := f.ReadAt(head, 0); bytes.IndexByte(head[:n], 0) >= 0 && path.Ext(name) != ".php" { // Peek repeats an error
		return nil
	}
	buffer.Reset(f)
	for first := true; ; first = false {
		text, err := buffer.Peek(appurl.MaxFile)
		if err == io.EOF {
			return use(text, first)
		}
		if err != nil {
			return err
		}
		if err := use(text, false); err != nil {
			return err
		}
		_, _ = buffer.Discard(appurl.MaxFile - overlap) // these bytes are in the buffer
	}
}

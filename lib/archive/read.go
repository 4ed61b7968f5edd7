package archive

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Read returns the checked description of an unpacked archive. It also checks the layout. FilesDir has nothing but the
// directories home, public_html and sites. DatabasesDir has only regular files, each the dump of a described
// database. MailDir has only directories of described accounts, without symbolic links. Any of these may be missing.
// Stray files are removed and noted. If only the layout is wrong, Read returns both the description and the error.
func Read(dir string) (*Account, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	data, err := ReadFile(root, AccountFile, maxAccount)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fault.Hint(fault.New(fault.Usage, "not an account archive: it has neither %s nor cPanel's cp/USER", AccountFile), "see iwx-archive(5)")
	} else if err != nil {
		return nil, err
	}
	a, err := decode(input.Text(data))
	if err == nil {
		err = a.Check()
	}
	if err != nil {
		return nil, fault.Hint(fault.New(fault.Usage, "%s: %w", AccountFile, err), "see iwx-archive(5)")
	}
	return a, a.checkLayout(root)
}

func decode(data []byte) (*Account, error) {
	// Empty objects are small in JSON and large in memory.
	const mostValues = 1_000_000
	if bytes.Count(data, []byte(",")) > mostValues {
		return nil, fmt.Errorf("it has more than %d values", mostValues)
	}
	var head struct{ Version int }
	if json.Unmarshal(data, &head) == nil && head.Version > Version {
		return nil, fmt.Errorf("it has version %d, which needs a newer iwx", head.Version)
	}
	a := &Account{}
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	err := d.Decode(a)
	line := func(offset int64) int { return 1 + bytes.Count(data[:min(int(offset), len(data))], []byte("\n")) }
	if e, is := errors.AsType[*json.SyntaxError](err); is {
		return nil, fmt.Errorf("line %d: %w", line(e.Offset), e)
	}
	if e, is := errors.AsType[*json.UnmarshalTypeError](err); is {
		return nil, fmt.Errorf("line %d: %.100s cannot be a JSON %.30s", line(e.Offset), cmp.Or(e.Field, "the account"), e.Value)
	}
	switch {
	case err == io.EOF || err == io.ErrUnexpectedEOF:
		return nil, errors.New("it is empty or truncated")
	case err != nil:
		return nil, errors.New(fault.Shorten(strings.TrimPrefix(err.Error(), "json: "), 300))
	case len(bytes.TrimSpace(data[d.InputOffset():])) > 0:
		return nil, fmt.Errorf("line %d: text after the closing brace", line(d.InputOffset()))
	}
	a.FromFile()
	return a, nil
}

func (a *Account) checkLayout(root *os.Root) error {
	// The type of each entry that may exist.
	known := map[string]fs.FileMode{AccountFile: 0, FilesDir: fs.ModeDir, DatabasesDir: fs.ModeDir, MailDir: fs.ModeDir}
	for _, name := range []string{site.HomeName, site.RootName, site.SitesName} {
		known[FilesDir+"/"+name] = fs.ModeDir
	}
	for _, d := range a.Databases {
		known[DatabasesDir+"/"+d.Name+".sql"] = 0
	}
	for _, address := range a.Addresses {
		if !address.IsAlias() {
			known[MailDir+"/"+address.Name] = fs.ModeDir
		}
	}
	expected := map[string]string{
		FilesDir:     "only home, public_html and sites belong in " + FilesDir,
		DatabasesDir: "it is not NAME.sql for a database in " + AccountFile,
		MailDir:      "it is not the address of a mail account in " + AccountFile,
	}
	var wrong []error
	bad := func(format string, args ...any) {
		if len(wrong) < maxNotes {
			wrong = append(wrong, fault.Hint(fault.New(fault.Usage, format, args...), "see iwx-archive(5)"))
		}
	}
	const sites = FilesDir + "/" + site.SitesName
	var others notes
	for _, dir := range []string{".", FilesDir, sites, DatabasesDir, MailDir} {
		entries, err := List(root, dir)
		if err != nil {
			return err
		}
		for _, e := range entries {
			name := path.Join(dir, e.Name())
			switch kind, found := known[name]; {
			case !found && dir == ".":
				others.add("%.300q is not part of the archive format", name)
			case dir == sites && e.IsDir():
			case dir == sites, !found && e.Type().IsRegular() && (dir == FilesDir || !dumpOrMailbox().MatchString(e.Name())):
				others.add("%.300q is not part of the archive format", name)
				if err := root.Remove(name); err != nil {
					return err
				}
			case !found:
				bad("unexpected entry %.300q: %s", name, expected[dir])
			case e.Type() != kind && kind.IsDir():
				bad("entry %.300q is not a directory", name)
			case e.Type() != kind:
				bad("entry %.300q is not a regular file", name)
			}
		}
	}
	a.Skipped = append(a.Skipped, others.all()...)
	err := Walk(root, MailDir, func(_ *os.Root, dir string, e fs.DirEntry) error {
		if !e.IsDir() && !e.Type().IsRegular() {
			bad("entry %.300q is not allowed: a mailbox may only contain directories and regular files", path.Join(dir, e.Name()))
		}
		return nil
	})
	return errors.Join(append(wrong, err)...)
}

// dumpOrMailbox matches the names of files that are misnamed data rather than strays.
var dumpOrMailbox = input.Pattern(`(?i)^[^.].*(\.sql(\.(gz|bz2|xz|zst|zip))?$|@)`)

// ReadFile reads a regular file of at most limit bytes from an unpacked archive.
func ReadFile(root *os.Root, name string, limit int64) ([]byte, error) {
	info, err := root.Lstat(name)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fault.New(fault.Usage, "entry %.300q is not a regular file", name)
	case info.Size() > limit:
		return nil, fault.New(fault.Usage, "entry %.300q is larger than %d KiB", name, limit>>10)
	}
	return root.ReadFile(name)
}

// List returns the sorted entries of one of the few directories that make up the layout. It returns none if dir is
// missing or not a real directory.
func List(root *os.Root, dir string) ([]fs.DirEntry, error) {
	const most = 100_000
	var list []fs.DirEntry
	err := each(root, dir, func(_ *os.Root, e fs.DirEntry) error {
		if list = append(list, e); len(list) > most {
			return fault.New(fault.Usage, "directory %.300q has more than %d entries", dir, most)
		}
		return nil
	})
	slices.SortFunc(list, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	return list, err
}

// Walk calls visit for everything below top, in no order and in constant memory. in is the entry's directory, and
// dir the path of that. It follows no symbolic links, and does nothing if top is not a directory. visit may return
// fs.SkipDir for a directory.
func Walk(root *os.Root, top string, visit func(in *os.Root, dir string, e fs.DirEntry) error) error {
	var walk func(parent *os.Root, name, dir string) error
	walk = func(parent *os.Root, name, dir string) error {
		return each(parent, name, func(in *os.Root, e fs.DirEntry) error {
			switch err := visit(in, dir, e); {
			case err == fs.SkipDir:
				return nil
			case err != nil || !e.IsDir():
				return err
			}
			return walk(in, e.Name(), path.Join(dir, e.Name()))
		})
	}
	return walk(root, top, top)
}

func each(root *os.Root, dir string, visit func(in *os.Root, e fs.DirEntry) error) error {
	info, err := root.Lstat(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || err == nil && !info.IsDir() {
		return nil
	} else if err != nil {
		return err
	}
	in, err := root.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer in.Close()
	inRoot, err := in.Open(".")
	if err != nil {
		return err
	}
	// ReadDir would call lstat(2) for each entry of a directory that a Root has opened.
	fd, err := unix.FcntlInt(inRoot.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if inRoot.Close(); err != nil {
		return err
	}
	f := os.NewFile(uintptr(fd), in.Name())
	defer f.Close()
	for {
		entries, err := f.ReadDir(1024)
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		for _, e := range entries {
			if err := visit(in, e); err != nil {
				return err
			}
		}
	}
}

// WalkIn is Walk for the tree at a path, which no link can lead out of.
func WalkIn(tree, top string, visit func(in *os.Root, dir string, e fs.DirEntry) error) error {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	return Walk(root, top, visit)
}

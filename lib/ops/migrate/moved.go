package migrate

import (
	"bufio"
	"bytes"
	"context"
	"io/fs"
	"os"
	"path"
	"slices"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
)

// A Relocation adapts files and commands from before a split to the site's present account, as the split did with the
// live ones. A password of the old account that it cannot replace is overwritten.
type Relocation struct {
	adapter adapter
	tree    ownership.Tree
}

// NewRelocation returns the Relocation for a copy of the old account's directory. former describes that account, with
// its passwords. dir is the site's present directory, and copies has its present databases by their earlier names.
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
	return &Relocation{adapter: adapter{logins: l, original: tree.Site, paths: movesOf(tree, dir)}, tree: tree}
}

// Command returns a crontab or a command line for the present account.
func (r *Relocation) Command(text string) string {
	adapted, _ := r.adapter.adapt("", []byte(text))
	return string(r.adapter.mask(adapted))
}

// Files adapts the text files in the copy. It returns those that need the administrator's attention. It deletes a file
// with an old password that is too large to edit.
func (r *Relocation) Files(ctx context.Context) (unadapted []string, err error) {
	public, err := ownership.FindPublic(ctx, r.tree, []*site.Site{r.tree.Site})
	if err != nil {
		return nil, err
	}
	buffer := bufio.NewReaderSize(nil, appurl.MaxFile)
	err = archive.WalkIn(r.tree.Dir, ".", func(in *os.Root, dir string, e fs.DirEntry) error {
		name := path.Join(dir, e.Name())
		if !e.Type().IsRegular() || ownership.IsRecord(name) {
			return ctx.Err()
		}
		secret := false
		err := readText(buffer, in, e.Name(), func(old []byte, whole bool) error {
			text, clean := r.adaptFile(public, name, old)
			changed := !bytes.Equal(text, old)
			if !clean || changed && !whole {
				unadapted = append(unadapted, name)
			}
			if changed && whole {
				return in.WriteFile(e.Name(), text, 0o600)
			}
			secret = secret || changed && len(r.adapter.findPasswords(old)) > 0
			return ctx.Err()
		})
		if err == nil && secret {
			return in.Remove(e.Name())
		}
		return err
	})
	return slices.Compact(unadapted), err
}

// adaptFile returns the text of a file for the present account, and whether it could be adapted completely.
func (r *Relocation) adaptFile(public *ownership.Public, name string, old []byte) (_ []byte, clean bool) {
	text, clean := r.adapter.adapt(name, old)
	if bytes.Equal(text, old) && clean {
		return old, true
	}
	if serialized().Match(old) {
		return r.adapter.mask(old), false
	}
	for _, d := range r.adapter.copies {
		if public.Reveals(name, text, []byte(d.Password)) {
			text, clean = bytes.ReplaceAll(text, []byte(d.Password), nil), false
		}
	}
	return r.adapter.mask(text), clean
}

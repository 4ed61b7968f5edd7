package recovery

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
)

// scope is what the rollback of a path covers.
type scope struct {
	what      string       // relative to the site's directory
	spared    []string     // entries of that directory that lead to the document roots of the user's other sites
	shared    bool         // it is the document root of another site too
	databases []*site.Site // to roll back as well
	left      []string     // databases that other sites may use too
}

// scopeOf returns what rolling back a path covers. The whole of a site that shares its user is its document root and
// its own database.
func (r *Recovery) scopeOf(s *site.Site, what string) (sc scope, err error) {
	list, err := sites.OfUser(r.ctx, r.Server, s)
	others := list[1:]
	if sc.what = what; what == "." {
		sc.databases = s.EachDatabase()
	}
	if what == "." && len(others) > 0 {
		sc.what, sc.databases = s.RelativeRoot(), slices.DeleteFunc(sc.databases, func(of *site.Site) bool { return of != s })
		sc.left = slices.DeleteFunc(s.DatabaseNames(), func(name string) bool { return name == s.Database })
	}
	sc.spared, sc.shared = site.Spared(sc.what, r.homes.Roots(others))
	return sc, err
}

// noteLeft says how to roll back the databases that a rollback has left alone.
func (r *Recovery) noteLeft(s *site.Site, sc scope) {
	if len(sc.left) > 0 {
		r.ctx.Notef("the other sites of user %s may use these databases, so they are unchanged: %s", s.User, cli.JoinAtMost(sc.left, 10))
		r.ctx.Hint("to roll one back: iwx-site recover " + s.Domain + " --database-name " + sc.left[0] + " --replace")
	}
}

// dumpName returns the name of a database's dump in the directory of its site.
func dumpName(of *site.Site) string { return path.Base(database.DumpOf(of)) }

// namesBesideSpared returns the entries of sc.what in the staged and the live directory of a site, except the
// spared ones. It deletes the staged copies of those.
func namesBesideSpared(staged, live string, sc scope) (names []string, err error) {
	for _, dir := range []string{staged, live} {
		root, err := os.OpenRoot(dir) // the customer's links must not lead outside
		if err != nil {
			return nil, err
		}
		entries, err := fs.ReadDir(root.FS(), sc.what)
		for _, e := range entries {
			if name := path.Join(sc.what, e.Name()); !slices.Contains(sc.spared, e.Name()) {
				names = append(names, name)
			} else if dir == staged {
				err = errors.Join(err, root.RemoveAll(name))
			}
		}
		if root.Close(); err != nil {
			return nil, err
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

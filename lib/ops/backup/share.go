package backup

import (
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// This file decides what belongs to one site in the snapshot of an account that has passed it on. It changes nothing but
// staged files.

// describedSites returns the sites in a description. dir is their user's directory, and has reports whether the snapshot
// has a path in it.
func describedSites(a *archive.Account, dir string, has func(name string) bool) (list []*site.Site) {
	for i, described := range a.Sites {
		s := &site.Site{Domain: described.Domain, CreatedAt: described.Created, Additional: true}
		s.User = a.User
		s.SetDir(dir)
		a.Configure(s)
		// The oldest site is the main one, unless that had been deleted. The names of its files tell.
		if of := s.OwnDatabase(); i == 0 && of != nil {
			s.Additional = slices.ContainsFunc(append(dumpNames(of), database.LoginFiles(of)...), has)
		}
		list = append(list, s)
	}
	return list
}

// counterparts returns the copies that a split has made of the former account's databases, by their former names. then
// is the site in that account, and present has the databases of the account of now.
func counterparts(former *archive.Account, then, now *site.Site, present []*site.Database) map[string]*site.Database {
	copies := map[string]*site.Database{}
	for _, d := range former.Databases {
		name := now.User + "_" + strings.TrimPrefix(d.Name, former.User+"_")
		if d.Name == then.Database {
			name = now.Database
		}
		for _, of := range present {
			if of.Name == name {
				copies[d.Name] = of
			}
		}
	}
	return copies
}

// A share is what a site gets from the snapshot of a former account.
type share struct {
	what     string                               // the path that was asked for
	named    bool                                 // the administrator has named the former account too
	relation func(name string) ownership.Relation // of a path to the site, at that time
	logins   []string                             // the files with the former account's database logins
}

// covers reports whether a path crosses to the site's present account. It has to be the site's own. Otherwise it must not
// be another site's, and the administrator must have named both the account and a path that is less than a whole home.
func (s share) covers(name string) bool {
	if !ownership.IsContent(name) || !ownership.Within(name, s.what) || slices.Contains(s.logins, name) {
		return false
	}
	switch s.relation(name) {
	case ownership.Own:
		return true
	case ownership.Foreign:
		return false
	}
	return s.named && s.what != "." && s.what != site.HomeName && s.what != site.SitesName
}

// scope returns the files of the share. claimed lists the paths that any site has claimed.
func (s share) scope(claimed []string) scope {
	sc := scope{covers: s.covers, borders: slices.Concat(claimed, s.logins, []string{s.what})}
	for _, name := range lists.Unique(slices.Concat(sc.borders, []string{site.HomeName, site.RootName, site.SitesName})) {
		if s.covers(name) && !s.covers(path.Dir(name)) {
			sc.paths = append(sc.paths, name)
		}
	}
	slices.Sort(sc.paths)
	return sc
}

// without returns a scope that spares some paths too. borders lists where that answer may change.
func (sc scope) without(spared func(name string) bool, borders []string) scope {
	covers := sc.covers
	sc.covers = func(name string) bool { return covers(name) && !spared(name) }
	sc.borders = slices.Concat(sc.borders, borders)
	sc.paths = lists.Filter(sc.paths, func(name string) bool { return !spared(name) })
	return sc
}

// prune deletes the staged files at or below name that a scope does not cover. The directories that every user has stay.
func (sc scope) prune(staged ownership.Tree, name string) error {
	covered := sc.covers(name)
	mixed := name == "." || path.Dir(name) == "." && ownership.IsContent(name) || slices.ContainsFunc(sc.borders, func(border string) bool {
		return ownership.Within(border, name) && sc.covers(border) != covered
	})
	if !mixed || !staged.IsDir(name) {
		if covered {
			return nil
		}
		return os.RemoveAll(path.Join(staged.Dir, name))
	}
	entries, err := site.FileNames(path.Join(staged.Dir, name))
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if err := sc.prune(staged, path.Join(name, entry)); err != nil {
			return err
		}
	}
	return nil
}

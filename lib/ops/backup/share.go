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

// choiceOf returns what the restore of a path from a former account adds to the site's own files. For that, the
// administrator has to name both the account and a path that is less than a whole home, and not another site's.
func choiceOf(what string, named bool, relation ownership.Relation) ownership.Choice {
	isWhole := what == site.HomeName || what == site.SitesName
	if !named || isWhole || !ownership.IsContent(what) || relation == ownership.Foreign {
		return ownership.Choice{}
	}
	return ownership.Choice{Paths: []string{what}}
}

// scopeOf returns the selected files at or below the path what, without the login files of the former account's databases.
func scopeOf(selection *ownership.Selection, what string, databases []*site.Database) scope {
	var logins []string
	for _, of := range databases {
		logins = append(logins, database.LoginFiles(of)...)
	}
	sc := scope{borders: lists.Unique(slices.Concat(selection.Borders(), logins, []string{what}))}
	sc.covers = func(name string) bool {
		return ownership.IsContent(name) && ownership.Within(name, what) && selection.Takes(name) && !slices.Contains(logins, name)
	}
	sc.paths = lists.Filter(sc.borders, func(name string) bool { return sc.covers(name) && !sc.covers(path.Dir(name)) })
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

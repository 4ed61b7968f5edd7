package backup

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// This file keeps a rollback from touching the files that other sites had in the snapshot, if those sites have since been
// split off, deleted, or given another document root.

// A departure is a site as a snapshot describes it, at a place where it no longer is.
type departure struct {
	*site.Site
	how    string // such as "has been deleted"
	isKept bool   // it was deleted, and its files were meant to stay
}

func sitesOfDepartures(list []departure) []*site.Site {
	return lists.Map(list, func(d departure) *site.Site { return d.Site })
}

// departedSince compares the sites of a user with those in a snapshot. The first of present is being rolled back.
func (r *Recovery) departedSince(present []*site.Site, from snapshot.Snapshot) (list []departure, err error) {
	s := present[0]
	if err := r.readHistory(); err != nil {
		return nil, err
	}
	hadOthers := slices.ContainsFunc(r.history, func(e state.SiteEvent) bool { return e.User == s.User && !e.Created.Equal(s.CreatedAt) })
	if cmp.Or(r.User, s.User) != s.User || !hadOthers {
		return nil, nil
	}
	then, _, err := r.accountIn(from, s.User)
	if err != nil || then == nil {
		return nil, err
	}
	moved := r.history.departures(s.User, from.Time)
	described := describedSites(then, s.Dir, func(name string) bool { return r.exists(s.Dir, name) })
	// If the site is not in the snapshot, the administrator has asked for the files of the sites that preceded it.
	isDescribed := slices.ContainsFunc(described, func(old *site.Site) bool { return successorOf(old, present) == s })
	for _, old := range described {
		now := successorOf(old, present)
		switch {
		case slices.Contains(moved, identityOf(old)):
			list = append(list, departure{Site: old, how: "has moved to another account"})
		case !isDescribed:
		case now == nil:
			deleted, err := r.Store.FormerSiteAt(r.ctx, old.Domain, s.User)
			if err != nil {
				return nil, err
			}
			list = append(list, departure{Site: old, how: "has been deleted", isKept: deleted == nil || !deleted.Purged})
		case now != s && !r.Account && now.RelativeRoot() != old.RelativeRoot():
			list = append(list, departure{Site: old, how: "has changed its document root"})
		}
	}
	return list, nil
}

// successorOf returns the present site that a described one has become, or nil. The first of them also succeeds a
// deleted site with its domain, whose snapshots it has inherited.
func successorOf(old *site.Site, present []*site.Site) *site.Site {
	for _, s := range present {
		if identityOf(s) == identityOf(old) {
			return s
		}
	}
	if present[0].Domain == old.Domain {
		return present[0]
	}
	return nil
}

// departedDomains returns the domains of the sites in r.then that have moved to other accounts.
func (r *Recovery) departedDomains() (domains []string) {
	for _, t := range r.history.moves() {
		if described := t.in(r.then); described != nil {
			domains = append(domains, described.Domain)
		}
	}
	return domains
}

// withoutDeparted takes the files and databases of departed sites out of a scope, unless the administrator has named a
// path of one. owners has them as its former sites.
func (r *Recovery) withoutDeparted(sc scope, owners *ownership.Map, s *site.Site, departed []departure) scope {
	isLeft := func(name string) bool { return name != "." && owners.Of(s, name) == ownership.Former }
	if len(sc.paths) == 1 && isLeft(sc.paths[0]) {
		return sc
	}
	names := database.Names(sc.databases)
	for _, gone := range departed {
		databases, paths := owners.LeftBy(gone.Domain)
		spared := lists.Filter(paths, func(name string) bool { return sc.covers(name) || sc.covers(path.Dir(name)) })
		for _, name := range databases {
			if slices.Contains(names, name) {
				spared = append(spared, "database "+name)
			}
		}
		sc.databases = lists.Filter(sc.databases, func(of *site.Database) bool { return !slices.Contains(databases, of.Name) })
		if len(spared) > 0 {
			r.Notef("%s %s since the snapshot, so these are unchanged: %s", gone.Domain, gone.how, strings.Join(spared, ", "))
		}
	}
	return sc.without(isLeft, owners.Below("."))
}

// spareDeparted is withoutDeparted for a scope that was made without the snapshot's files. staged has those.
func (r *Recovery) spareDeparted(sc scope, staged ownership.Tree, present []*site.Site, departed []departure) (scope, error) {
	lost := !r.exists(staged.Site.Dir)
	if lost { // Only the snapshot has the files that a deletion has kept.
		departed = lists.Filter(departed, func(d departure) bool { return !d.isKept })
	}
	if len(departed) == 0 {
		return sc, nil
	}
	// The scope may have databases that the rollback is about to re-create.
	first := *present[0]
	first.Databases = slices.Clone(first.Databases)
	for _, of := range sc.databases {
		if !slices.Contains(database.Names(site.AllDatabases(present)), of.Name) {
			first.Databases = append(first.Databases, site.Database{Name: of.Name})
		}
	}
	present = append([]*site.Site{&first}, present[1:]...)
	owners, err := ownership.FindRecorded(r.ctx, r.Root, present, staged.Dir, nil, sitesOfDepartures(departed)...)
	if err != nil {
		return sc, err
	}
	sc = r.withoutDeparted(sc, owners, staged.Site, departed)
	if !lost {
		return sc, nil
	}
	rest := scope{borders: owners.Below("."), covers: func(name string) bool { return owners.Of(staged.Site, name) != ownership.Former }}
	return sc, rest.prune(staged, ".")
}

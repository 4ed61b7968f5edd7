package backup

import (
	"cmp"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/lists"
)

// This file keeps the rollback of an account from bringing back a site that was split off since the snapshot.

// departedSince returns the sites that the user of s had in a snapshot, and that have moved to other accounts.
func (r *Recovery) departedSince(s *site.Site, from snapshot.Snapshot) ([]identity, error) {
	if err := r.readHistory(); err != nil {
		return nil, err
	}
	if cmp.Or(r.User, s.User) != s.User {
		return nil, nil
	}
	return r.history.departures(s.User, from.Time), nil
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

// withoutDeparted takes the files and databases of those sites out of a scope, unless the administrator has named a path
// of one. staged is the user's directory in the snapshot.
func (r *Recovery) withoutDeparted(sc scope, staged ownership.Tree, from snapshot.Snapshot) (scope, error) {
	departed, err := r.departedSince(staged.Site, from)
	if err != nil || len(departed) == 0 {
		return sc, err
	}
	then, _, err := r.accountIn(from, staged.Site.User)
	if err != nil || then == nil {
		return sc, err
	}
	list := describedSites(then, staged.Site.Dir, staged.Has)
	hasLeft := func(s *site.Site) bool { return slices.Contains(departed, identityOf(s)) }
	owners, err := ownership.FindRecorded(r.ctx, r.Root, list, staged.Dir, hasLeft)
	if err != nil {
		return sc, err
	}
	for _, gone := range list {
		isOwn := func(name string) bool { return name != "." && owners.Of(gone, name) == ownership.Own }
		if !hasLeft(gone) || len(sc.paths) == 1 && isOwn(sc.paths[0]) {
			continue
		}
		spared := lists.Filter(owners.Paths(gone, ownership.Own), sc.covers)
		sc = sc.without(isOwn, owners.Below("."))
		own := database.Names(owners.Databases(gone, ownership.Own))
		var databases []*site.Database
		for _, of := range sc.databases {
			if slices.Contains(own, of.Name) {
				spared = append(spared, "database "+of.Name)
			} else {
				databases = append(databases, of)
			}
		}
		sc.databases = databases
		if len(spared) > 0 {
			r.Notef("%s has moved to another account since the snapshot, so these are unchanged: %s", gone.Domain, strings.Join(spared, ", "))
		}
	}
	return sc, nil
}

package backup

import (
	"slices"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// followRenames deals with the old addresses that a rollback has brought back, in a site or with r.Account in all of its
// user's.
func (r *Recovery) followRenames(s *site.Site) error {
	list, err := r.sitesOfUser(s)
	for _, now := range list {
		then := lists.Find(r.then.Sites, func(o archive.Site) bool { return o.Created.Equal(now.CreatedAt) })
		if then == nil || then.Domain == now.Domain || !r.Account && now.Domain != s.Domain {
			continue
		}
		r.Notef("the snapshot is from before %s was renamed to %s", then.Domain, now.Domain)
		gone := *now
		gone.Domain = then.Domain
		gone.Aliases = lists.Filter(then.Aliases, func(name string) bool { return !slices.Contains(now.Names(), name) })
		if !r.DryRun {
			appurl.Follow(r.ctx, r.Server, &gone, now)
		}
	}
	return err
}

// renewCaches keeps the object caches of WordPress from hiding what has been restored since the last call. A restored
// wp-config.php counts too, since its key prefix may lead to old entries.
func (r *Recovery) renewCaches() {
	seen := map[uint32]bool{}
	changed := lists.Map(r.cached, func(of *site.Database) *site.Site { return of.Site })
	for _, s := range append(changed, lists.Map(r.swapped, func(f swappedPath) *site.Site { return f.site })...) {
		if seen[s.UID] {
			continue
		}
		seen[s.UID] = true
		isAffected := func(config string) bool { return r.isSwapped(s, config) || r.mayUseReplaced(s, config) }
		if appurl.RenewObjectCaches(r.ctx, r.Server, s, isAffected) {
			r.exchanged[s.UID] = true
		}
	}
	r.cached, r.swapped = nil, nil
}

// A swappedPath is a file or directory that a rollback has replaced, relative to the directory of a site's user.
type swappedPath struct {
	site *site.Site
	name string
}

// afterSwap lets the applications of a site's user keep their database passwords, after the paths names were rolled back.
// The directory aside has the previous files.
func (r *Recovery) afterSwap(s *site.Site, aside string, names []string) {
	for _, name := range names {
		r.swapped = append(r.swapped, swappedPath{s, name})
	}
	sites.KeepPasswords(r.ctx, r.Server, s, r.onDisk(s.Dir, aside), func(name string) bool { return r.isSwapped(s, name) })
}

func (r *Recovery) isSwapped(s *site.Site, name string) bool {
	return slices.ContainsFunc(r.swapped, func(f swappedPath) bool { return f.site.UID == s.UID && ownership.Within(name, f.name) })
}

// mayUseReplaced reports whether a file of the user of s belongs to a site that may use one of the replaced databases.
func (r *Recovery) mayUseReplaced(s *site.Site, name string) bool {
	list, err := r.sitesOfUser(s)
	if err != nil {
		return true
	}
	owners, err := sites.Owners(r.ctx, r.Server, s)
	if err != nil {
		return true
	}
	replaced := database.Names(r.cached)
	for _, other := range list {
		used := owners.Databases(other, ownership.Own, ownership.Shared, ownership.Unassigned)
		usesReplaced := slices.ContainsFunc(used, func(of *site.Database) bool { return slices.Contains(replaced, of.Name) })
		if usesReplaced && owners.Of(other, name) != ownership.Foreign {
			return true
		}
	}
	return false
}

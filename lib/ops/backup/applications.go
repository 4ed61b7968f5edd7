package backup

import (
	"slices"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/appurl"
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

// warnOfCaches names the caches that may hide the restored databases from visitors.
func (r *Recovery) warnOfCaches() {
	seen := map[string]bool{}
	for _, of := range r.replaced {
		if !seen[of.Site.User] {
			seen[of.Site.User] = true
			appurl.WarnOfObjectCaches(r.ctx, r.Server, of.Site)
		}
	}
}

package sites

import (
	"cmp"
	"context"
	"slices"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// user has the sites of one user before and after a change.
type user struct {
	before []*site.Site // as the state has them, with those that are being deleted
	after  []*site.Site // first those of the change; none that the change deletes
	others []*site.Spec // those that the change does not name, which after points into
}

// former returns a site with the user's settings before the change, which are empty for a new user.
func (u *user) former() *site.Site {
	if len(u.before) == 0 {
		return &site.Site{}
	}
	s := *u.before[0]
	s.KeepGrants(database.Names(site.AllDatabases(u.before))) // Those on a deleted site's database ended with it.
	return &s
}

// usersOf returns the users of the specs of a change.
func (e *Editor) usersOf(ctx context.Context, specs []site.Spec) (users []user, err error) {
	index, named := map[uint32]int{}, domainsOf(specs)
	for i := range specs {
		s := &specs[i]
		if _, seen := index[s.UID]; !seen {
			index[s.UID], users = len(users), append(users, user{})
		}
		if u := &users[index[s.UID]]; !s.Deleted {
			u.after = append(u.after, &s.Site)
		}
	}
	for uid, i := range index {
		rows, err := e.Store.SitesOfUser(ctx, uid)
		if err != nil {
			return nil, err
		}
		u := &users[i]
		for _, row := range rows {
			if row.Deleted { // its copy of the user's settings may be out of date
				u.before = append(u.before, &row.Site)
			} else {
				u.before = slices.Insert(u.before, 0, &row.Site)
			}
			if other := row.Spec; !named[row.Domain] {
				u.others, u.after = append(u.others, &other), append(u.after, &other.Site)
			}
		}
	}
	return users, nil
}

// shareSettings gives all sites of each user the user's settings from the first one in the change, and adds those
// that differ to the change. It returns the users.
func (e *Editor) shareSettings(ctx context.Context, ch *Change) ([]user, error) {
	users, err := e.usersOf(ctx, ch.Specs)
	var added []site.Spec
	for _, u := range users {
		if len(u.after) == 0 {
			continue
		}
		first := u.after[0]
		stored := make([]site.Spec, len(u.others))
		for i, other := range u.others {
			stored[i] = *other
		}
		for _, s := range u.after[1:] {
			s.Account = first.Account
		}
		if first.DatabaseUsers != nil {
			names := database.Names(site.AllDatabases(u.after))
			for _, s := range u.after {
				s.KeepGrants(names)
			}
		}
		for i, other := range u.others {
			if !other.Deleted && !other.Equal(&stored[i]) {
				added = append(added, *other)
			}
		}
	}
	ch.Specs = append(ch.Specs, added...)
	return users, err
}

// OfUser returns the sites of the user of s, beginning with s. It leaves out others that are being deleted.
func OfUser(ctx context.Context, server *local.Server, s *site.Site) ([]*site.Site, error) {
	rows, err := server.Store.SitesOfUser(ctx, s.UID)
	others := lists.Filter(state.PresentSites(rows), func(other *site.Site) bool { return other.Domain != s.Domain })
	return append([]*site.Site{s}, others...), err
}

// Owners returns which of the live files and databases of the user of s belong to which site.
func Owners(ctx context.Context, server *local.Server, s *site.Site) (*ownership.Map, error) {
	list, err := OfUser(ctx, server, s)
	if err != nil {
		return nil, err
	}
	return ownership.Find(ctx, server.Root, list, "")
}

// FindDatabase returns the named database of a site's user.
func FindDatabase(ctx context.Context, server *local.Server, s *site.Site, name string) (*site.Database, error) {
	list, err := OfUser(ctx, server, s)
	for _, of := range site.AllDatabases(list) {
		if of.Name == name {
			return of, err
		}
	}
	return nil, cmp.Or(err, fault.Hint(fault.New(fault.Failed, "user %s has no database named %.100q", s.User, name), "iwx-database list %s", s.Domain))
}

// FindUser returns a site of the named user that is not being deleted, or nil.
func FindUser(ctx context.Context, server *local.Server, name string) (*site.Site, error) {
	row, err := server.Store.SiteOfUser(ctx, name, 0)
	if row == nil {
		return nil, err
	}
	list, err := OfUser(ctx, server, &row.Site)
	if row.Deleted {
		list = append(list[1:], nil)
	}
	return list[0], err
}

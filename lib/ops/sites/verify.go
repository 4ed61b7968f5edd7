package sites

import (
	"context"
	"reflect"

	"iwx/lib/local"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Verify is the check that ends every operation on the account of a site: each document root exists, the applications
// can log in to their databases, and those are paused exactly if their sites are suspended. It repairs outdated
// passwords and pauses, and warns of everything else.
func Verify(ctx context.Context, server *local.Server, s *site.Site) {
	rows, err := server.Store.SitesOfUser(ctx, s.UID) // s may be from before the operation.
	if err != nil {
		server.Warnf("cannot check the sites of user %s: %s", s.User, fault.Message(err))
	}
	if rows = lists.Filter(rows, func(row state.SiteRow) bool { return !row.Deleted }); len(rows) == 0 {
		return
	}
	domain, s := s.Domain, &rows[0].Site // The site itself may have been deleted.
	for _, row := range rows {
		if row.Domain == domain {
			s = &row.Site
		}
		if ownership.Live(server.Root, &row.Site).LacksRoot() {
			server.Warnf("%s is not a directory; %s answers with status 503 until it is created", row.DocumentRoot(), row.Domain)
		}
	}
	PauseDatabases(ctx, server, s)
	checkLogins(ctx, server, s)
}

// NeedsVerify reports whether an edit changes anything that Verify checks. Other edits need not search the files.
func NeedsVerify(before, after *site.Site) bool {
	checked := func(s *site.Site) []any {
		return []any{s.DocumentRoot(), s.Redirect, s.Proxy, s.Suspended, s.Database, s.DatabasePassword, s.Databases, s.DatabaseUsers}
	}
	return !reflect.DeepEqual(checked(before), checked(after))
}

package sites

import (
	"context"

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
	for _, row := range lists.Filter(rows, func(row state.SiteRow) bool { return !row.Deleted }) {
		if row.Domain == s.Domain {
			s = &row.Site
		}
		if ownership.Live(server.Root, &row.Site).LacksRoot() {
			server.Warnf("%s is not a directory; %s answers with status 503 until it is created", row.DocumentRoot(), row.Domain)
		}
	}
	PauseDatabases(ctx, server, s)
	UpdateApplications(ctx, server, s)
}

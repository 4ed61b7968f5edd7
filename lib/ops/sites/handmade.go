package sites

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// A HandMade is a database that belongs to no account, although a site uses it.
type HandMade struct {
	Name string
	By   string // the file or program that names it
}

// String says where the database is named.
func (h HandMade) String() string { return "database " + h.Name + " (named in " + h.By + ")" }

// AdoptCommand returns the command that gives the database to the account of a site.
func (h HandMade) AdoptCommand(s *site.Site) string {
	return "iwx-database adopt " + s.Domain + " " + queue.Quote(h.Name)
}

// FindHandMade returns the hand-made databases that the programs of some sites of one user name, or those of their files
// for which covers is true.
func FindHandMade(ctx context.Context, server *local.Server, list []*site.Site, covers func(name string) bool) ([]HandMade, error) {
	names, err := handMadeDatabases(ctx, server)
	if err != nil || len(names) == 0 {
		return nil, fault.Wrap(err, "cannot tell which databases site %s uses", list[0].Domain)
	}
	named, err := ownership.NamedDatabases(ctx, ownership.Live(server.Root, list[0]), names, covers)
	if err != nil {
		return nil, err
	}
	for _, s := range list {
		for _, p := range s.Programs {
			for _, name := range names {
				if ownership.NamesDatabase([]byte(strings.Join(p.Command, " ")), name) {
					named[name] = p.String()
				}
			}
		}
	}
	var found []HandMade
	for _, name := range slices.Sorted(maps.Keys(named)) {
		found = append(found, HandMade{name, named[name]})
	}
	return found, nil
}

// handMadeDatabases lists the databases that belong to no account. Until the cluster has a database server, those are the
// ones in the manager's own MariaDB.
func handMadeDatabases(ctx context.Context, server *local.Server) ([]string, error) {
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	var managed []string
	for i := range rows {
		managed = append(managed, rows[i].DatabaseNames()...)
	}
	if server.Config.Database.Server == "" {
		names, err := database.AtSocket(server).HandMade(ctx, managed)
		if errors.Is(err, database.ErrAbsent) {
			return nil, nil
		}
		return names, err
	}
	databases, err := database.Open(ctx, server)
	if err != nil {
		return nil, err
	}
	return databases.HandMade(ctx, managed)
}

// Record is Commit for a change that only adds existing databases and logins to an account. It leaves the database server
// alone, so that no failure can drop them.
func (e *Editor) Record(ctx context.Context, ch *Change, awaited bool) (op queue.OpID, err error) {
	if _, err := e.shareSettings(ctx, ch); err != nil {
		return op, err
	}
	before, err := e.storedSites(ctx, ch.Specs)
	if err != nil {
		return op, err
	}
	ch.keepVirtualHosts(before)
	ch.WebServer = e.webName
	if ch.Drafts, err = e.drafts(ctx, site.Order{Specs: ch.Specs, WaitForReload: awaited}, Baseline()); err != nil {
		return op, err
	}
	if op, err = e.Save(ctx, &ch.SiteChange); err != nil {
		return op, err
	}
	e.Poke()
	if err := e.applier.apply(ctx, ch.Specs); err != nil {
		return op, err
	}
	return op, e.applier.reload(ctx, reload.OnlyIfDue)
}

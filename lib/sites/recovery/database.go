package recovery

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/database"
	"iwx/lib/site"
	"iwx/lib/sites"
	"iwx/lib/sys/fault"
)

// dumpDatabases dumps the databases of all sites. It also lets in servers of other networks that have joined since. It
// tries all, and returns the first errors.
func dumpDatabases(c *cli.Context, here *local.Server) error {
	list, err := database.Sites(c, here.Store)
	if err != nil || len(list) == 0 {
		return err
	}
	server, err := database.Open(c, here)
	if err != nil {
		return err
	}
	content, err := server.Read(c)
	if err != nil {
		return err
	}
	defer c.Slow("dump " + cli.Count(len(list), "database", "databases"))()
	var failed fault.List
	for _, s := range list {
		err := server.LetInIfMissing(c, s, content)
		if err == nil {
			var broken []string
			broken, err = server.Dump(c, s, content)
			sites.WarnBroken(c.Warnf, s.Database, broken)
		}
		if c.Err() != nil {
			return c.Err()
		}
		switch {
		case err != nil:
		case content.Incomplete(s.Database):
			err = fault.New(fault.Failed, "database %s is not back completely: iwx-site recover %s --database", s.Database, s.Domain)
		case !content.Exists(s.Database):
			err = fault.New(fault.Failed, "database %s is missing: iwx-site edit %s --database", s.Database, s.Domain)
		}
		if err != nil {
			failed.Add(fault.Errorf("site %s: %w", s.Domain, err))
		}
	}
	return failed.Join()
}

// Database brings back the database of a site, of the last dump, or of the one that a snapshot up to a time has.
func (r *Recovery) Database(s *site.Site, until time.Time) error {
	if s.Database == "" {
		return fault.Hint(fault.New(fault.Failed, "site %s has no database", s.Domain), "make one: iwx-site edit %s --database", s.Domain)
	}
	server, content, err := r.databases()
	if err != nil {
		return err
	}
	from := database.DumpOf(s)
	if until.IsZero() && r.exists(from) {
		return r.loadDump(server, content, s, filepath.Join("/", r.Root, from))
	}
	if err := r.openSnapshots(until); err != nil {
		return err
	}
	found, err := r.newestCopy(from)
	if err != nil {
		return err
	}
	if found == nil {
		return fault.Hint(fault.New(fault.Failed, "no snapshot%s has a dump of database %s", r.before, s.Database), "see what there is: iwx-site backups %s --path %s", s.Domain, database.DumpName)
	}
	parent, err := r.homes.MakeParent(s)
	if err != nil {
		return err
	}
	return r.restore(found, from, parent, func(stage string) error {
		return r.loadDump(server, content, s, filepath.Join(stage, from))
	})
}

// databases returns the server for databases, and what it has.
func (r *Recovery) databases() (*database.Server, *database.Content, error) {
	server, err := database.Open(r.ctx, r.Server)
	if err != nil {
		return nil, nil, err
	}
	content, err := server.Read(r.ctx)
	return server, content, err
}

// loadDump brings back a database from a dump.
func (r *Recovery) loadDump(server *database.Server, content *database.Content, s *site.Site, dump string) error {
	f, err := os.Open(dump)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	what := fmt.Sprintf("database %s of %s, %s", server.RecoveredName(s, content, info.ModTime()), timeText(info.ModTime()), cli.Size(info.Size()))
	if r.dryRun {
		return r.ctx.Printf("would bring back %s\n", what)
	}
	ended := r.ctx.Slow("bring back " + what)
	name, err := server.Recover(r.ctx, s, content, f, info.ModTime())
	ended()
	if err != nil {
		return err
	}
	r.ctx.Notef("brought back %s", what)
	if name != s.Database {
		r.ctx.Hint("the user of the site can read it; to copy it over the present one: " + server.ByHand("mariadb-dump", "--routines", "--events", name) + " | " + server.ByHand("mariadb", s.Database))
		return nil
	}
	stay, err := server.PutLogin(s) // the server can be another one
	for _, warning := range sites.LoginWarnings(stay) {
		r.ctx.Warnf("%s", warning)
	}
	return err
}

// restoreLostDatabases brings back the databases that the server has not, of the sites of which there is a dump. It returns
// their number.
func (r *Recovery) restoreLostDatabases() (int, error) {
	list, err := database.Sites(r.ctx, r.Store)
	if err != nil || len(list) == 0 {
		return 0, err
	}
	server, content, err := r.databases()
	if err != nil {
		return 0, err
	}
	var failed fault.List
	lost := database.Lost(r.Root, list, content)
	for _, s := range lost {
		if err := r.loadDump(server, content, s, filepath.Join("/", r.Root, database.DumpOf(s))); err != nil {
			failed.Add(fault.Hint(fault.Errorf("site %s: %w", s.Domain, err), "%s", fault.HintOf(err)))
		}
	}
	return len(lost), failed.Join()
}

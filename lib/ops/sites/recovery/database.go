package recovery

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// dumpDatabases dumps the databases of all sites. It also grants access to servers in other networks that
// have joined since. It goes on after the error of one site, and returns the errors joined.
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
	defer c.AnnounceIfSlow("dump " + cli.Count(len(list), "database", "databases"))()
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

// Database restores the database of a site from a dump. If until is zero, it uses the dump in the site's
// home, if there is one. Otherwise it uses the newest dump in the snapshots up to that time.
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

// loadDump loads the file dump for a site, or only prints that in a dry run. If the server loads it under the
// site's own database name, loadDump rewrites the login files. If it has to use another name, a hint says how
// to copy it over.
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
	ended := r.ctx.AnnounceIfSlow("bring back " + what)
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
	userFiles, err := server.PutLogin(s) // the server can be another one
	for _, warning := range sites.LoginWarnings(userFiles) {
		r.ctx.Warnf("%s", warning)
	}
	return err
}

// restoreLostDatabases loads the last dump of each database that the database server has lost. It returns the
// number of these databases, including those that fail.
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

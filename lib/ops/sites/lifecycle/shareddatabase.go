package lifecycle

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// This file keeps the database of a deleted site if another site uses it.

// leaveDatabases makes each of d.leaving a database of its account. That is a change of its own, which is complete even
// if the deletion does not follow.
func (d *Deletion) leaveDatabases(ctx context.Context) error {
	if len(d.leaving) == 0 {
		return nil
	}
	server := d.editor.Server
	for _, domain := range d.leaving {
		if err := d.leaveDatabase(ctx, domain); err != nil {
			return fault.Errorf("cannot keep the database of site %s for the other sites, so nothing was deleted: %w", domain, err)
		}
	}
	for i := range d.rows {
		row, err := sites.Find(ctx, server, d.rows[i].Domain)
		if err != nil {
			return err
		}
		d.rows[i] = *row
	}
	return nil
}

// leaveDatabase passes the database of a site to its account, with the same name and login.
func (d *Deletion) leaveDatabase(ctx context.Context, domain string) error {
	here := d.editor.Server
	row, err := sites.Find(ctx, here, domain)
	if err != nil {
		return err
	}
	server, err := database.Open(ctx, here)
	if err != nil {
		return err
	}
	before, s := row.OwnDatabase(), row.Site
	kept := site.Database{Name: before.Name, Password: server.Password(before)}
	s.Databases = append(slices.Clone(s.Databases), kept)
	s.Database, s.DatabasePassword = "", ""
	p := plan.New(ctx, d.editor)
	if err := p.Update(row, s); err != nil {
		return err
	}
	p.Change.Specs[0].VHost = row.VHost // A changed template must neither open anything nor hold up the deletion.
	p.Change.Routine = true
	if _, err := d.editor.Commit(ctx, p.Change, false); err != nil {
		return err
	}

	// The files of the first site's database have no name in theirs. Its old login files stay, since sites load them.
	kept.Site = &s
	onDisk := func(of *site.Database) string { return filepath.Join("/", here.Root, sqldump.DumpOf(of)) }
	_ = os.Rename(onDisk(before), onDisk(&kept)) // There may be no dump yet.
	_, err = server.PutLogin(&kept)
	return err
}

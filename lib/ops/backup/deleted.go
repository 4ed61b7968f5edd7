package backup

import (
	"time"

	"iwx/lib/database/sqldump"
	"iwx/lib/ops/accounts"
	"iwx/lib/site"
)

// This file brings back a database that was deleted from an account that still exists.

// deletedDatabase re-creates a deleted database of a site's account, or with "" the site's own. It returns nil if there
// is no such database.
func (r *Recovery) deletedDatabase(s *site.Site, name string) (*site.Database, error) {
	list, err := r.sitesOfUser(s)
	if err != nil {
		return nil, err
	}
	var of *site.Database
	if r.At.IsZero() && r.User == "" {
		of, err = r.lastDeleted(list, s, name)
	}
	if of == nil && err == nil {
		of, err = r.deletedSinceSnapshot(list, s, name)
	}
	if of == nil {
		return nil, err
	}
	return of, r.recreate([]*site.Database{of})
}

// lastDeleted returns the database as it was when it was last deleted, provided that it has left its final dump. It sets
// r.then to the account of that time.
func (r *Recovery) lastDeleted(list []*site.Site, s *site.Site, name string) (*site.Database, error) {
	if err := r.readHistory(); err != nil {
		return nil, err
	}
	for _, at := range r.history.deletions(s.UID, name) {
		then, err := accounts.Recall(r.ctx, r.Server, s.User, at.Add(-time.Millisecond))
		if err != nil {
			return nil, err
		}
		r.then, r.partial = then, true
		former, _, err := r.withFormerDatabases(list)
		if err != nil {
			return nil, err
		}
		of := chooseDatabase(former, s, name)
		if of != nil && r.exists(sqldump.DumpOf(of)) {
			return of, nil
		}
	}
	return nil, nil
}

// deletedSinceSnapshot returns the database as the newest snapshot up to r.At describes it. It sets r.then to that
// description.
func (r *Recovery) deletedSinceSnapshot(list []*site.Site, s *site.Site, name string) (*site.Database, error) {
	if r.Config.Backup.Repository == "" {
		return nil, nil
	}
	if _, _, err := r.newest(list[0], "."); err != nil {
		return nil, err
	}
	former, _, err := r.recall(list)
	if err != nil {
		return nil, err
	}
	return chooseDatabase(former, s, name), nil
}

// chooseDatabase returns the named database of the sites, or with "" that of s, or nil.
func chooseDatabase(list []*site.Site, s *site.Site, name string) *site.Database {
	for _, of := range site.AllDatabases(list) {
		if of.Name == name || name == "" && of.BelongsTo(s) {
			return of
		}
	}
	return nil
}

package recovery

import (
	"errors"

	"iwx/lib/database"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// Revive restores a deleted site: its settings, its files if its home was purged, and its database. It returns the
// site, and whether it still had its home.
func (r *Recovery) Revive(former *state.FormerSite) (s *site.Site, hadHome bool, err error) {
	if err := sites.CheckShare(r.ctx, r.Server); err != nil {
		return nil, false, err
	}
	change, err := r.reserve(former)
	if err != nil {
		return nil, false, err
	}
	s, hadHome = &change.Specs[0].Site, !change.NewHomes[former.Domain]
	var damaged error
	if !hadHome {
		if damaged = r.Files(s, "", ""); damaged != nil && !r.exists(s.Dir) {
			return nil, false, fault.Errorf("site %s was deleted with its files: %w", s.Domain, damaged)
		}
	}
	if hadHome && former.Purged {
		bare := *s
		bare.Database, bare.Databases = "", nil // they do not exist yet
		sc, err := r.scopeOf(&bare, s.RelativeRoot())
		if err == nil && !sc.shared { // otherwise the purge has left the files
			err = r.Replace(&bare, sc.what)
		}
		damaged = errors.Join(err, r.restoreDump(s))
	}
	if r.DryRun {
		what := "its settings"
		if s.Database != "" {
			what += " and database " + s.Database
		}
		return s, hadHome, r.ctx.Printf("would re-create site %s with user %s and %s\n", s.Domain, s.User, what)
	}

	editor, err := sites.Lock(r.ctx, r.Server)
	if err != nil {
		return nil, false, err
	}
	defer editor.Unlock()
	if change, err = plan.Revive(r.ctx, editor, former); err != nil {
		return nil, false, err
	}
	if _, err := editor.Commit(r.ctx, change, false); err != nil {
		return nil, false, err
	}
	editor.Unlock()
	s = &change.Specs[0].Site
	r.ctx.Notef("re-created site %s with its previous settings", s.Domain)
	for _, of := range change.NewDatabases {
		if r.exists(database.DumpOf(of)) {
			err = errors.Join(err, r.loadDatabase(of, database.Request{Dump: r.onDisk(database.DumpOf(of))}))
		}
	}
	return s, hadHome, errors.Join(err, damaged)
}

// restoreDump restores the last dump of a site that was purged while its user had other sites.
func (r *Recovery) restoreDump(s *site.Site) error {
	if s.Database == "" || r.exists(database.DumpOf(s)) {
		return nil
	}
	return r.Files(s, dumpName(s), "")
}

// reserve plans the return of a site, and reserves its UID. Restoring the files may take hours, and other sites can be
// added meanwhile.
func (r *Recovery) reserve(former *state.FormerSite) (*sites.Change, error) {
	if r.DryRun {
		editor, err := sites.Look(r.ctx, r.Server)
		if err != nil {
			return nil, err
		}
		return plan.Revive(r.ctx, editor, former)
	}
	editor, err := sites.Lock(r.ctx, r.Server)
	if err != nil {
		return nil, err
	}
	defer editor.Unlock()
	change, err := plan.Revive(r.ctx, editor, former)
	if err == nil {
		_, err = r.Store.ChangeSites(r.ctx, &state.SiteChange{LastUID: change.LastUID})
	}
	return change, err
}

package migrate

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Split moves one of an account's sites to a new account, with its mail and zones. It suspends the site, clones it under
// a provisional name, and then puts the clone in its place with one change. The old account keeps its files and
// databases. Repeating it after an interruption is safe.
func (m *Importer) Split(s *site.Site, w await.Flags) (*Result, error) {
	others, err := sites.OfUser(m.ctx, m.server, s)
	if err == nil && len(others) == 1 {
		sites.Verify(m.ctx, m.server, s) // An earlier run may have been interrupted just before that.
		err = fault.Hint(fault.New(fault.Failed, "%s is already the only site of account %s", s.Domain, s.User), "iwx-account show %s", s.User)
	}
	if err == nil {
		err = site.CheckUser(m.User)
	}
	if err != nil {
		return nil, err
	}
	provisional := s.Domain + ".invalid"
	if earlier, _ := sites.Find(m.ctx, m.server, provisional); earlier != nil && earlier.User == m.User {
		m.Again = true
	} else if _, err := plan.UserForCopy(m.ctx, m.server, s, provisional, m.User); err != nil {
		return nil, err
	}

	m.moving = true
	var result *Result
	if err = m.suspend(m.ctx, s.Domain, true, w); err == nil {
		result, err = m.Clone(s, provisional)
	}
	if err == nil {
		err = m.replaceWithClone(s, provisional, w)
	}
	if now, _ := sites.Find(context.WithoutCancel(m.ctx), m.server, s.Domain); now != nil && now.User == s.User {
		err = errors.Join(err, m.suspend(context.WithoutCancel(m.ctx), s.Domain, s.OwnSettings().Suspended, await.Flags{}))
	}
	return result, err
}

// suspend sets a site's own suspension, and releases the lock again.
func (m *Importer) suspend(ctx context.Context, domain string, suspended bool, w await.Flags) error {
	editor, row, err := cascade.LockSite(ctx, m.server, domain)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	p, done := plan.New(ctx, editor), "resumed site "
	if row.SetSuspended(suspended); suspended {
		done = "suspended site "
	}
	if err := p.Put(row.Site); err != nil {
		return err
	}
	if err := p.CheckHtaccess(row, &p.Change.Specs[0]); err != nil {
		return err
	}
	sites.PauseDatabases(ctx, m.server, &row.Site)
	return cascade.Apply(ctx, editor, p.Change, done+domain, w)
}

// replaceWithClone gives a site the account and the database of its clone, and deletes that. original is the site
// before it was suspended.
func (m *Importer) replaceWithClone(original *site.Site, provisional string, w await.Flags) error {
	editor, clone, err := cascade.LockSite(m.ctx, m.server, provisional)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	row, err := sites.Find(m.ctx, m.server, original.Domain)
	if err != nil {
		return err
	}
	others, err := sites.OfUser(m.ctx, m.server, &row.Site)
	if err != nil || len(others) == 1 || row.Deleted {
		return cmp.Or(err, fault.New(fault.Busy, "sites of account %s were deleted in the meantime", row.User))
	}
	moved, staying := clone.Site, *others[1]
	moved.Domain, moved.Aliases, moved.Certificate, moved.Challenges = row.Domain, row.Aliases, row.Certificate, row.Challenges
	moved.Password, moved.Origin, moved.Keys = "", "", moved.Keys[:0] // The old account's logins must not open the new one.
	moved.AccountSuspended = row.AccountSuspended
	moved.SetSuspended(clone.Suspended || original.OwnSettings().Suspended)
	kept := row.DocumentRoot()
	if own := row.OwnDatabase(); own != nil { // Other sites may use it.
		server, err := database.Open(m.ctx, m.server)
		if err != nil {
			return err
		}
		staying.Databases = append(slices.Clip(staying.Databases), site.Database{Name: own.Name, Password: server.Password(own)})
		if _, err := server.PutLogin(&site.Database{Name: own.Name, Password: server.Password(own), Site: &staying}); err != nil {
			return err
		}
		kept += " and database " + own.Name
	}

	p := plan.New(m.ctx, editor)
	clone.Deleted, clone.Database = true, ""
	p.Change.Specs, p.Change.Assigned = []site.Spec{clone.Spec}, map[string]string{}
	holdings, err := m.server.Store.Holdings(m.ctx)
	if err := errors.Join(err, p.Put(moved), p.Put(staying)); err != nil {
		return err
	}
	if err := p.CheckHtaccess(row, &p.Change.Specs[1]); err != nil {
		return err
	}
	parts := []string{"site " + moved.Domain}
	for _, held := range lists.Filter(holdings, func(held state.Holding) bool { return held.Site == moved.Domain }) {
		p.Change.Assigned[held.Domain], parts = moved.User, append(parts, held.String())
	}
	seq, err := cascade.Commit(m.ctx, editor, p.Change, "moved "+strings.Join(parts, ", ")+" to account "+moved.User, w)
	if err != nil {
		return err
	}
	sites.Verify(m.ctx, m.server, &moved)
	sites.PauseDatabases(m.ctx, m.server, &staying)
	m.server.Notef("account %s keeps the cron jobs, SSH keys and SFTP password, and its copy of %s", staying.User, kept)
	if moved.OwnSettings().Suspended {
		m.server.Hint("the site is still suspended; to bring it online: iwx-site resume " + moved.Domain)
	}
	if err := w.Wait(m.ctx, m.server, seq, sites.Baseline()); err != nil {
		return err
	}
	return editor.Remove(m.ctx, []state.SiteRow{*clone})
}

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
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Split moves one of an account's sites to a new account, with its mail and zones. It suspends the site, clones it under
// a provisional name, and then puts the clone in its place with one change. The old account keeps its files and
// databases. If it is interrupted, the next run finishes the move, or else lifts the suspension.
func (m *Importer) Split(s *site.Site, w await.Flags) (*Result, error) {
	others, err := sites.OfUser(m.ctx, m.server, s)
	if err == nil && len(others) == 1 {
		if s.User == m.User {
			return &Result{}, m.finishSplit(s, w)
		}
		err = fault.Hint(fault.New(fault.Failed, "%s is already the only site of account %s", s.Domain, s.User), "iwx-account show %s", s.User)
	}
	if err == nil {
		err = site.CheckUser(m.User)
	}
	if err != nil {
		return nil, err
	}
	result, err := m.move(s, w)
	ctx := context.WithoutCancel(m.ctx)
	if now, _ := sites.Find(ctx, m.server, s.Domain); now != nil && now.SuspendedForSplit {
		err = errors.Join(err, m.suspend(ctx, s.Domain, false, await.Flags{}))
	}
	return result, err
}

// provisionalSuffix follows a site's domain in the name of the clone that will replace it.
const provisionalSuffix = ".invalid"

func (m *Importer) move(s *site.Site, w await.Flags) (*Result, error) {
	provisional := s.Domain + provisionalSuffix
	if earlier, _ := sites.Find(m.ctx, m.server, provisional); earlier != nil && earlier.User == m.User {
		m.Again = true
	} else if earlier != nil {
		return nil, fault.Hint(fault.New(fault.Failed, "the move of %s to account %s is unfinished", s.Domain, earlier.User),
			"finish it: iwx-account split %s %s\nor discard its copy: iwx-site delete --purge %s", s.Domain, earlier.User, provisional)
	} else if _, err := plan.UserForCopy(m.ctx, m.server, s, provisional, m.User); err != nil {
		return nil, err
	}
	if err := m.suspend(m.ctx, s.Domain, true, w); err != nil {
		return nil, err
	}
	m.moving = true
	result, err := m.Clone(s, provisional)
	if err != nil {
		return nil, err
	}
	return result, m.replaceWithClone(s.Domain, provisional, w)
}

// finishSplit does what an earlier run may have left undone after the site had moved.
func (m *Importer) finishSplit(s *site.Site, w await.Flags) error {
	editor, row, err := cascade.LockSite(m.ctx, m.server, s.Domain)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	sites.Verify(m.ctx, m.server, s)
	m.server.Notef("site %s already belongs to account %s", s.Domain, s.User)
	return m.removeClone(editor, s.Domain+provisionalSuffix, row.Seq, w)
}

// removeClone removes the provisional site once the nodes have applied the move, which is entry seq.
func (m *Importer) removeClone(editor *sites.Editor, provisional string, seq uint64, w await.Flags) error {
	if err := w.Wait(m.ctx, m.server, seq, sites.Baseline()); err != nil {
		return err
	}
	clone, err := m.server.Store.SiteNamed(m.ctx, provisional)
	if clone == nil || !clone.Deleted {
		return err
	}
	return editor.Remove(m.ctx, []state.SiteRow{*clone})
}

// suspend sets or lifts the suspension for a split. One that the administrator has set stays as it is.
func (m *Importer) suspend(ctx context.Context, domain string, suspended bool, w await.Flags) error {
	editor, row, err := cascade.LockSite(ctx, m.server, domain)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	if row.SuspendedForSplit || !row.OwnSettings().Suspended {
		row.SetSuspended(suspended)
		row.SuspendedForSplit = suspended
	}
	p, done := plan.New(ctx, editor), "resumed site "
	if row.OwnSettings().Suspended {
		done = "suspended site "
	}
	if err := p.Update(row, row.Site); err != nil {
		return err
	}
	sites.PauseDatabases(ctx, m.server, &row.Site)
	return cascade.Apply(ctx, editor, p.Change, done+domain, w)
}

// replaceWithClone gives a site the account and the database of its clone, and deletes that.
func (m *Importer) replaceWithClone(domain, provisional string, w await.Flags) error {
	editor, clone, err := cascade.LockSite(m.ctx, m.server, provisional)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	row, err := sites.Find(m.ctx, m.server, domain)
	if err != nil {
		return err
	}
	others, err := sites.OfUser(m.ctx, m.server, &row.Site)
	if err != nil || len(others) == 1 || row.Deleted {
		return cmp.Or(err, fault.New(fault.Busy, "sites of account %s were deleted in the meantime", row.User))
	}
	if !row.Suspended {
		return fault.Hint(fault.New(fault.Busy, "site %s was resumed in the meantime, so its copy may be outdated", domain), "iwx-account split %s %s", domain, m.User)
	}
	moved, staying := clone.Site, *others[1]
	moved.Domain, moved.Aliases, moved.Certificate, moved.Challenges = row.Domain, row.Aliases, row.Certificate, row.Challenges
	moved.Password, moved.Origin, moved.Keys = "", "", moved.Keys[:0] // The old account's logins must not open the new one.
	moved.AccountSuspended = row.AccountSuspended
	moved.SetSuspended(clone.Suspended || row.OwnSettings().Suspended && !row.SuspendedForSplit)
	moved.OwnCrontab = string(movesOf(ownership.Tree{Site: &row.Site, Root: m.server.Root}, moved.Dir).apply([]byte(row.OwnCrontab)))
	moved.Programs = lists.Map(moved.Programs, func(p site.Program) site.Program { // The clone's workers are all stopped.
		p.Stopped = slices.ContainsFunc(row.Programs, func(old site.Program) bool { return old.Name == p.Name && old.Stopped })
		return p
	})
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
	p.Change.Specs = []site.Spec{clone.Spec}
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
	m.server.Notef("account %s keeps the shared crontab, SSH keys, SFTP password and database users, and its copy of %s", staying.User, kept)
	if moved.OwnCrontab != "" {
		m.server.Hint("check that the site's jobs need no files or logins of the old account: iwx-site cron show --own " + moved.Domain)
	}
	if moved.OwnSettings().Suspended {
		m.server.Hint("the site is still suspended; to bring it online: iwx-site resume " + moved.Domain)
	}
	return m.removeClone(editor, provisional, seq, w)
}

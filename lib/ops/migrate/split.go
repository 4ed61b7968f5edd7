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
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// provisionalSuffix follows a site's domain in the name of the clone that will replace it.
const provisionalSuffix = ".invalid"

// Run moves the site to its new account. It suspends the site, copies the selection under a provisional name, and then
// puts the copy in the site's place with one change. If it is interrupted, the next run starts over or finishes the move.
func (m *Split) Run(w await.Flags) (*Result, error) {
	if m.IsDone() {
		return &Result{}, m.finishSplit(m.site, w)
	}
	m.pages = answers.WatchFiles(m.ctx, m.server, m.site)
	result, err := m.move(w)
	if m.hasMoved {
		err = errors.Join(err, m.compareAnswers())
	}
	return result, errors.Join(err, m.liftSuspension())
}

// compareAnswers keeps the site suspended if the move has opened something, and warns if that has broken it.
func (m *Split) compareAnswers() error {
	repair := "the original files and databases are still with account " + m.site.User + "; copy what the site lacks from " + m.site.Dir
	compared := m.pages.Compare(m.ctx)
	if m.Publish {
		compared.Warn(m.server, repair)
		return nil
	}
	opened := compared.Opened
	compared.Opened = nil
	compared.Warn(m.server, repair)
	return cascade.SuspendOpened(m.ctx, m.server, opened, repair)
}

// Rehearse makes the copy without putting it in place, and returns what is to be said about its files.
func (m *Split) Rehearse() (*Result, error) {
	if m.IsDone() || m.leftover != nil { // The leftover has the names that the copy needs.
		return &Result{}, nil
	}
	return m.copyTo(m.export, m.provisional())
}

func (m *Split) provisional() string { return m.site.Domain + provisionalSuffix }

func (m *Split) move(w await.Flags) (*Result, error) {
	if m.leftover != nil { // It may have been made with another selection.
		options := lifecycle.DeleteOptions{Purge: true, Yes: true, Timeout: w.Timeout}
		if err := lifecycle.Delete(m.ctx, m.server, []string{m.provisional()}, options); err != nil {
			return nil, err
		}
	}
	if err := m.suspend(m.ctx, m.site.Domain, true, w); err != nil {
		return nil, err
	}
	// The settings may have changed while the administrator was reading the plan.
	export, err := m.describe()
	if err != nil {
		return nil, err
	}
	result, err := m.copyTo(export, m.provisional())
	if err != nil {
		return nil, err
	}
	return result, m.replaceWithClone(m.site.Domain, m.provisional(), w)
}

// liftSuspension brings a site back online that a split has suspended and not moved.
func (m *Split) liftSuspension() error {
	ctx := context.WithoutCancel(m.ctx)
	now, _ := sites.Find(ctx, m.server, m.site.Domain)
	if now == nil || !now.SuspendedForSplit {
		return nil
	}
	return m.suspend(ctx, now.Domain, false, await.Flags{})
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
func (m *Split) replaceWithClone(domain, provisional string, w await.Flags) error {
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
	moved.Origin = ""
	if row.Keys != nil { // An empty list keeps older nodes from trusting an authorized_keys file that was copied.
		moved.Keys = []string{}
	}
	moved.AccountSuspended = row.AccountSuspended
	moved.SetSuspended(clone.Suspended || row.OwnSettings().Suspended && !row.SuspendedForSplit)
	moved.OwnCrontabHeld, moved.HeldWorkers = row.OwnCrontabHeld, row.HeldWorkers
	moved.HeldEvents = movedEvents(row.HeldEvents, m.databaseNames())
	moved.OwnCrontab = string(movesOf(ownership.Tree{Site: &row.Site, Root: m.server.Root}, moved.Dir).apply([]byte(row.OwnCrontab)))
	moved.Programs = lists.Map(moved.Programs, func(p site.Program) site.Program { // The clone's workers are all stopped.
		p.Stopped = slices.ContainsFunc(row.Programs, func(old site.Program) bool { return old.Name == p.Name && old.Stopped })
		return p
	})
	if own := row.OwnDatabase(); own != nil { // Other sites may use it.
		server, err := database.Open(m.ctx, m.server)
		if err != nil {
			return err
		}
		staying.Databases = append(slices.Clip(staying.Databases), site.Database{Name: own.Name, Password: server.Password(own)})
		if _, err := server.PutLogin(&site.Database{Name: own.Name, Password: server.Password(own), Site: &staying}); err != nil {
			return err
		}
	}

	moved.LastServed = nil
	if row.LastServed != nil {
		moved.LastServed = &site.LastServed{Protected: row.LastServed.Protected}
	}
	if !m.Publish && len(m.pages.Opens(m.ctx, moved)) > 0 { // compareAnswers names the URLs.
		moved.SetSuspended(true)
	}

	p := plan.New(m.ctx, editor)
	clone.Deleted, clone.Database = true, ""
	p.Change.Specs = []site.Spec{clone.Spec}
	p.Change.KeepsHosts = true
	if err := errors.Join(m.handover.AddTo(m.ctx, m.server, &p.Change.SiteChange), p.Put(moved), p.Put(staying)); err != nil {
		return err
	}
	if err := p.CheckHtaccess(row, &p.Change.Specs[1]); err != nil {
		return err
	}
	parts := []string{"site " + moved.Domain}
	for _, held := range m.handover.Moved {
		p.Change.Assigned[held.Domain], parts = moved.User, append(parts, held.String())
	}
	seq, err := cascade.Commit(m.ctx, editor, p.Change, "moved "+strings.Join(parts, ", ")+" to account "+moved.User, w)
	if err != nil {
		return err
	}
	m.hasMoved = true
	sites.Verify(m.ctx, m.server, &moved)
	sites.PauseDatabases(m.ctx, m.server, &staying)
	if p.Change.ChangesMail() {
		if err := sites.ApplyMail(m.ctx, m.server, nil); err != nil {
			m.server.Warnf("%s", fault.Message(err))
		}
	}
	m.server.Notef("account %s still has the originals of what was copied; delete them once the site works", staying.User)
	if moved.OwnCrontab != "" {
		m.server.Hint("check that the site's jobs need no files or logins of the old account: iwx-site cron show --own " + moved.Domain)
	}
	if moved.OwnSettings().Suspended {
		m.server.Hint("the site is still suspended; to bring it online: iwx-site resume " + moved.Domain)
	}
	return m.removeClone(editor, provisional, seq, w)
}

package backup

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/database"
	"iwx/lib/inventory"
	"iwx/lib/ops/accounts"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// This file compares accounts with their descriptions in the snapshots.

// descriptions returns the accounts in a snapshot, by user. partial is set for a snapshot of version 0.1.
func (r *Recovery) descriptions(from snapshot.Snapshot) (all map[string]*archive.Account, partial bool, err error) {
	text, err := r.repository.ReadFile(r.ctx, from, snapshot.AccountsFile)
	if err == nil && text != nil {
		err = json.Unmarshal(text, &all)
	}
	for _, account := range all {
		if account != nil {
			account.FromFile()
		}
	}
	return all, all[""] == nil, fault.Wrap(err, "cannot read the accounts in the snapshot from %s", timeText(from.Time))
}

// accountIn returns the account of a user at the time of a snapshot, or nil if it had no sites. For a snapshot without
// descriptions it asks the log, which knows neither zones nor mail; partial is then set.
func (r *Recovery) accountIn(from snapshot.Snapshot, user string) (a *archive.Account, partial bool, err error) {
	all, partial, err := r.descriptions(from)
	if err != nil {
		return nil, false, err
	}
	a = all[user]
	if partial {
		a, err = accounts.Recall(r.ctx, r.Server, user, from.Time)
		if err != nil {
			return nil, false, err
		}
		if all[user] != nil {
			a.Crontab = all[user].Crontab
		}
	}
	if a == nil || a.Sites == nil {
		return nil, partial, nil
	}
	return a, partial, nil
}

// recall sets r.then to the account of some sites in the snapshot r.used. It returns the sites as they would be with
// all the databases that have been deleted since, and whether there are any.
func (r *Recovery) recall(list []*site.Site) (_ []*site.Site, changed bool, err error) {
	user := list[0].User
	r.then, r.partial, err = r.accountIn(r.used, user)
	if err != nil {
		return nil, false, err
	}
	if r.then == nil || cmp.Or(r.User, user) != user {
		r.Warnf("the snapshot does not describe this account, so its settings and deleted databases cannot be compared")
		r.then, r.partial = archive.Describe(user, list).Copy(), true
	}
	return r.withFormerDatabases(list)
}

// withFormerDatabases returns the sites of an account as they would be with the databases that only r.then has,
// and whether there are any.
func (r *Recovery) withFormerDatabases(list []*site.Site) (_ []*site.Site, changed bool, err error) {
	have := archive.Describe(list[0].User, list)
	p, err := reconcile.Make(reconcile.Request{Op: reconcile.Rollback, Have: have, Want: r.then, Spares: func(kind, name string) bool {
		return kind == reconcile.User || r.isTaken(list[0], kind, name)
	}})
	if err != nil || p.Changes() == nil {
		return list, false, err
	}
	return lists.Map(list, func(s *site.Site) *site.Site { with := *s; p.After.Configure(&with); return &with }), true, nil
}

// isTaken reports whether another account has the name of a database or a database user by now.
func (r *Recovery) isTaken(s *site.Site, kind, name string) bool {
	return (kind == reconcile.Database || kind == reconcile.DatabaseUser) && r.Store.CheckDatabaseFree(r.ctx, name, s.UID) != nil
}

// planRollback compares the account of a site with r.then. The plan re-creates r.returning, and may set the crontabs.
func (r *Recovery) planRollback(s *site.Site, crontab bool) (*plan.Account, error) {
	catalog, err := accounts.Read(r.ctx, r.Server, s.User)
	if err == nil {
		err = catalog.AddPasswords(s.User)
	}
	if err != nil {
		return nil, err
	}
	have := catalog.Of(s.User)
	have.KeepDomains(func(string) bool { return !r.partial })
	want := r.then.Copy()
	for _, now := range have.Sites { // The crontab and the programs of a site are only rolled back with that site.
		for i, then := range want.Sites {
			if (then.Created.Equal(now.Created) || then.Domain == now.Domain) && (!crontab || !r.Account && now.Domain != s.Domain) {
				want.Sites[i].OwnCrontab, want.Sites[i].Programs = now.OwnCrontab, now.Programs
			}
		}
	}
	p, err := reconcile.Make(reconcile.Request{Op: reconcile.Rollback, Have: have, Want: want, Spares: func(kind, name string) bool {
		return kind == reconcile.User && !(crontab && r.Account) || kind == reconcile.Database && !slices.Contains(r.returning, name) || r.isTaken(s, kind, name)
	}})
	return &plan.Account{Plan: p, Before: catalog.Sites[s.User]}, err
}

// execute makes a plan while it has the lock, and carries it out. The caller may then call Finish on the result.
func (r *Recovery) execute(makePlan func(*accounts.Executor) (*plan.Account, error)) (*accounts.Executor, *plan.Account, error) {
	x, err := accounts.Begin(r.ctx, r.Server, accounts.Options{DryRun: r.DryRun})
	if err != nil {
		return nil, nil, err
	}
	defer x.Unlock()
	a, err := makePlan(x)
	if x.Sites.Change.Restores = true; err == nil {
		err = x.Add(a)
	}
	if err == nil {
		err = x.Commit(x.Sites.Change.Content)
	}
	return x, a, err
}

// reportCreated names what a plan has brought back, or would.
func (r *Recovery) reportCreated(a *plan.Account) {
	if text := human.JoinAtMost(lists.Map(a.Only(reconcile.Create), reconcile.Step.String), 20); text != "" && r.DryRun {
		r.Printf("would re-create %s\n", text)
	} else if text != "" {
		r.Notef("re-created %s", text)
	}
}

// recreate creates those of the databases that have been deleted since the snapshot, with their logins.
func (r *Recovery) recreate(databases []*site.Database) error {
	if r.returning = database.Names(databases); len(databases) == 0 {
		return nil
	}
	makePlan := func(*accounts.Executor) (*plan.Account, error) { return r.planRollback(databases[0].Site, false) }
	a, err := makePlan(nil) // Most rollbacks need no lock.
	if err == nil && a.Changes() != nil {
		if _, a, err = r.execute(makePlan); err == nil {
			r.reportCreated(a)
		}
	}
	return err
}

// replacedCrontabs returns the present text of the crontabs that a plan changes, by the prefix of a file name.
func replacedCrontabs(a *plan.Account) map[string]string {
	texts := map[string]string{}
	if a.After.Crontab != a.Have.Crontab {
		texts["crontab-"] = a.Have.Crontab
	}
	for _, s := range a.Have.Sites {
		if a.After.Site(s.Domain).OwnCrontab != s.OwnCrontab {
			texts["crontab-"+s.Domain+"-"] = s.OwnCrontab
		}
	}
	return texts
}

// settleAccount ends the rollback of a site. It rolls back the site's own crontab and programs, or with r.Account all
// of the user's, and keeps the current crontabs in the user's directory. It names what still differs from the snapshot.
func (r *Recovery) settleAccount(s *site.Site) error {
	a, err := r.planRollback(s, true)
	if err != nil {
		return err
	}
	programs := slices.Concat(a.Names(reconcile.Create, reconcile.Program), a.Names(reconcile.Change, reconcile.Program))
	for _, name := range programs {
		if r.DryRun {
			r.Printf("would roll back program %s\n", name)
		} else {
			r.Notef("rolling back program %s", name)
		}
	}
	if departed := r.departedDomains(); len(departed) > 0 && a.After.Crontab != a.Have.Crontab {
		r.Warnf("the crontab in the snapshot may have jobs for %s, which another account has now", strings.Join(departed, ", "))
		r.Hint("check it: iwx-site cron show " + s.Domain)
	}
	crontabs := len(replacedCrontabs(a)) > 0
	switch {
	case !crontabs && (len(programs) == 0 || r.DryRun):
	case r.DryRun:
		r.Printf("would replace the crontab, and keep the current one\n")
	default:
		done := "rolled back the crontab of " + s.Domain
		_, a, err = r.execute(func(*accounts.Executor) (*plan.Account, error) {
			a, err := r.planRollback(s, true)
			if err != nil {
				return nil, err
			}
			for name, text := range replacedCrontabs(a) {
				if err == nil && text != "" {
					kept := r.onDisk(s.Dir, r.freeName(s, replacedPrefix+name, r.Now()))
					done, err = done+"; the previous one is in "+kept, atomicfile.Write(kept, []byte(text), 0o600)
				}
			}
			return a, err
		})
		if err == nil && crontabs {
			r.Notef("%s", done)
		}
	}
	if err == nil {
		r.reportLeft(s, a.Plan)
		err = r.followRenames(s)
	}
	return err
}

// reportLeft names the differences that a rollback leaves. Without r.Account, it omits other sites, zones and mail.
func (r *Recovery) reportLeft(s *site.Site, p *reconcile.Plan) {
	left := map[string][]string{}
	for _, step := range p.Only(reconcile.Keep, reconcile.Omit) {
		switch {
		case !r.Account && !slices.Contains([]string{reconcile.User, reconcile.Database, reconcile.DatabaseUser, reconcile.Program}, step.Kind) && step.Kind+step.Name != reconcile.Site+s.Domain:
		case step.Action == reconcile.Omit && step.Kind == reconcile.Site && slices.Contains(r.departedDomains(), step.Name):
			left["moved to another account"] = append(left["moved to another account"], step.String())
		case step.Action == reconcile.Omit:
			left["deleted"] = append(left["deleted"], step.String())
		case step.Fields == nil:
			left["added"] = append(left["added"], step.String())
		default:
			left["changed"] = append(left["changed"], step.String())
		}
	}
	for _, how := range slices.Sorted(maps.Keys(left)) {
		r.Warnf("%s since the snapshot, and not rolled back: %s", how, human.JoinAtMost(left[how], 50))
	}
	if !r.Account {
		return
	}
	for _, domain := range p.Names(reconcile.Omit, reconcile.Site) {
		if row, _ := r.Store.SiteNamed(r.ctx, domain); row == nil {
			r.Hint("to bring that site back: iwx-backup restore " + domain)
		}
	}
	owners, _ := r.Store.Owners(r.ctx) // It only decides on hints.
	for _, domain := range p.Names(reconcile.Omit, reconcile.MailDomain) {
		if owner := owners.Of(domain).User; owner != "" && owner != s.User {
			r.Notef("note: %s now belongs to account %s", domain, owner)
			continue
		}
		r.Hint("to bring that mail back: iwx-backup restore --mail-domain " + domain)
	}
	r.Notef("note: besides files, a rollback covers only %s; it leaves alone %s",
		strings.Join(inventory.Covered(inventory.Rollback), ", "), strings.Join(inventory.Left(inventory.Rollback), ", "))
}

// formerRoot returns the document root that a site had in the snapshot, or its present one if that is not known.
func (r *Recovery) formerRoot(s *site.Site) string {
	if r.then != nil {
		if then := lists.Find(r.then.Sites, func(o archive.Site) bool { return o.Created.Equal(s.CreatedAt) }); then != nil {
			return then.Root()
		}
	}
	return s.RelativeRoot()
}

// checkRoots fails if a rollback to the staged files would leave one of the user's sites without its document root.
func (r *Recovery) checkRoots(staged ownership.Tree, from snapshot.Snapshot, sc scope) error {
	list, err := r.sitesOfUser(staged.Site)
	for _, s := range list {
		staged.Site = s
		root, _ := staged.Resolve(s.RelativeRoot())
		if staged.LacksRoot() && sc.covers(root) && sc.covers(s.RelativeRoot()) && !from.Excluded(root) &&
			(r.formerRoot(s) != s.RelativeRoot() || !ownership.Live(r.Root, s).LacksRoot()) {
			return r.noRoot(s, from)
		}
	}
	return err
}

func (r *Recovery) noRoot(s *site.Site, from snapshot.Snapshot) error {
	err := fault.New(fault.Failed, "nothing was replaced: %s is served from %s, which the snapshot from %s does not have", s.Domain, s.RelativeRoot(), timeText(from.Time))
	if root := r.formerRoot(s); root != s.RelativeRoot() {
		return fault.Hint(err, "suspend the site, give it the document root of that time, and try again: iwx-site edit %s --docroot %s", s.Domain, root)
	}
	return fault.Hint(err, "choose a snapshot that has it: iwx-backup list %s --path %s", s.Domain, s.RelativeRoot())
}

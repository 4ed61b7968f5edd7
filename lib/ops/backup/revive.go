package backup

import (
	"context"
	"errors"
	"slices"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/mail"
	"iwx/lib/ops/accounts"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/queue"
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
	s, hadHome, err = r.reserve(former)
	if err != nil {
		return nil, false, err
	}
	var damaged error
	if !hadHome {
		if damaged = r.Files(s, "", ""); damaged != nil && !r.exists(s.Dir) {
			return nil, false, fault.Errorf("site %s was deleted with its files: %w", s.Domain, damaged)
		}
	}
	if hadHome && former.Purged {
		r.stopAt(former.Seq) // later snapshots have what the purge has left
		damaged = errors.Join(r.restoreRoot(*s), r.restoreDump(s))
	}
	opened := r.suspendIfOpened(former, s)
	if r.DryRun {
		what := "its settings"
		if s.Database != "" {
			what += " and database " + s.Database
		}
		if opened != nil {
			what += ", and suspend it, because its template no longer denies what it did"
		}
		return s, hadHome, r.Printf("would re-create site %s with user %s and %s\n", s.Domain, s.User, what)
	}

	dumps := &lastDumps{Recovery: r}
	x, a, err := r.execute(func(x *accounts.Executor) (*plan.Account, error) {
		dumps.change, x.Sites.Change.Content = x.Sites.Change, dumps
		a, err := r.planRevival(x, former)
		if err != nil {
			return nil, err
		}
		dumps.hashes = a.ChosenHashes
		return a, nil
	})
	if err != nil {
		return nil, false, fault.Errorf("cannot restore site %s: %w", former.Domain, err)
	}
	s = a.Sites[len(a.Sites)-1]
	r.Notef("re-created site %s with its previous settings", s.Domain)
	if !hadHome {
		damaged = errors.Join(damaged, r.purgedMail(s.User, sites.MailDomains(x.Sites.Change.Returned)))
	}
	taken, err := r.Store.UnreturnedDomains(r.ctx, s.Domain)
	for _, domain := range taken {
		r.Warnf("the mail of %s was not restored, because the domain has been added again since the deletion", domain)
		r.Hint("to restore it from a snapshot of that time: iwx-backup restore --mail-domain " + domain + " --at TIME")
	}
	return s, hadHome, errors.Join(err, dumps.failed, damaged, x.Finish(), opened)
}

// purgedMail restores the messages of the mail domains that have returned with a purged account.
func (r *Recovery) purgedMail(user string, domains []string) error {
	last, err := r.Store.FormerSiteOfUser(r.ctx, user)
	if last == nil || domains == nil {
		return err
	}
	directory, err := r.Store.MailAsEntered(r.ctx)
	if err != nil {
		return err
	}
	var failed fault.List
	own := *r // Before and after its time, an address may have been somebody else's.
	own.stopAt(last.Seq)
	for _, a := range directory.Addresses {
		if a.IsAlias() || !slices.Contains(domains, mail.Domain(a.Name)) {
			continue
		}
		if own.snapshots = (origin{since: a.Created, until: own.purged}).own(r.snapshots); len(own.snapshots) == 0 {
			r.Warnf("mailbox %s is newer than the snapshots, so its messages cannot be restored", a.Name)
		} else if err := own.Mail(a.Name, "", ""); !errors.Is(err, errNotFound) { // It may never have had mail.
			failed.Add(err)
		}
	}
	return failed.Join()
}

// lastDumps fills the databases of a deleted site before it is served again, so that neither visitors nor a killed
// restore find them empty.
type lastDumps struct {
	*Recovery
	change *sites.Change
	hashes map[string]string // of the passwords that the customer had set by SQL
	failed error             // A damaged dump does not keep the site from returning.
}

// Place implements sites.Content. The files are already there.
func (*lastDumps) Place(context.Context) error { return nil }

// Load implements sites.Content.
func (d *lastDumps) Load(ctx context.Context) error {
	for _, of := range d.change.NewDatabases {
		if dump := sqldump.DumpOf(of); d.exists(dump) {
			d.failed = errors.Join(d.failed, d.loadDatabase(of, sqldump.Request{Dump: d.onDisk(dump)}))
		}
		if err := d.restorePassword(ctx, of); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// restorePassword gives the login of a database the password that the customer had set, if any.
func (d *lastDumps) restorePassword(ctx context.Context, of *site.Database) error {
	hash := d.hashes[of.Name]
	if hash == "" || of.Site.DatabaseUser(of.Name) != nil { // The plan has the passwords of database users.
		return nil
	}
	server, err := database.Open(ctx, d.Server)
	if err != nil {
		return err
	}
	return server.SetHash(ctx, of, hash)
}

// stopAt excludes the snapshots that were taken after an entry was queued, if the log still has that entry.
func (r *Recovery) stopAt(seq uint64) {
	if record, err := r.Store.Record(r.ctx, seq); err == nil {
		if command, err := queue.DecodeCommand(record.Body); err == nil {
			r.purged = command.QueuedAt
		}
	}
}

// restoreRoot restores the document root of a site that was purged while its user had other sites.
func (r *Recovery) restoreRoot(s site.Site) error {
	s.Database, s.Databases = "", nil // they do not exist yet
	list, err := sites.OfUser(r.ctx, r.Server, &s)
	_, shared := site.Spared(s.RelativeRoot(), r.homes.Roots(list[1:]))
	if _, links := ownership.Live(r.Root, &s).Resolve(s.RelativeRoot()); err != nil || shared || links != nil { // the purge has left the files
		return err
	}
	return r.Replace(&s, s.DocumentRoot())
}

// Successor returns the name that a former site was renamed to, or "" if it was deleted. A renamed site keeps its
// user and its creation time.
func (r *Recovery) Successor(former *state.FormerSite) (string, error) {
	var list []*site.Site
	s, err := sites.FindUser(r.ctx, r.Server, former.User)
	if s != nil {
		list, err = r.sitesOfUser(s)
	}
	last, lastErr := r.Store.FormerSiteOfUser(r.ctx, former.User)
	if last != nil {
		list = append(list, &last.Site)
	}
	for _, s := range list {
		if s.Domain != former.Domain && s.CreatedAt.Equal(former.CreatedAt) {
			return s.Domain, nil
		}
	}
	return "", errors.Join(err, lastErr)
}

// restoreDump restores the last dump of a site that was purged while its user had other sites.
func (r *Recovery) restoreDump(s *site.Site) error {
	if s.Database == "" || r.exists(sqldump.DumpOf(s.OwnDatabase())) {
		return nil
	}
	err := r.Files(s, dumpNames(s.OwnDatabase())[0], "")
	if errors.Is(err, errNotFound) {
		if _, _, missing := r.newest(s, dumpNames(s.OwnDatabase())[1]); missing == nil { // it never had tables
			return nil
		}
	}
	return err
}

// reserve plans the return of a site, and reserves its UID. Restoring the files may take hours, and other sites can be
// added meanwhile.
func (r *Recovery) reserve(former *state.FormerSite) (s *site.Site, hasHome bool, err error) {
	x, err := accounts.Begin(r.ctx, r.Server, accounts.Options{DryRun: r.DryRun})
	if err != nil {
		return nil, false, err
	}
	defer x.Unlock()
	a, err := r.planRevival(x, former)
	if err == nil {
		err = x.Add(a)
	}
	if err != nil {
		return nil, false, fault.Hint(fault.New(fault.CodeOf(err), "cannot restore site %s: %s", former.Domain, fault.Message(err)),
			"resolve that first, or restore only its files and its dump: iwx-backup restore %s --to /root/%[1]s", former.Domain)
	}
	change := x.Sites.Change
	if !r.DryRun {
		_, err = r.Store.ChangeSites(r.ctx, &state.SiteChange{LastUID: change.LastUID})
	}
	return a.Sites[len(a.Sites)-1], !change.NewHomes[former.Domain], err
}

func (r *Recovery) planRevival(x *accounts.Executor, former *state.FormerSite) (*plan.Account, error) {
	catalog, err := accounts.Read(r.ctx, r.Server, former.User)
	if err != nil {
		return nil, err
	}
	return x.Sites.Revival(former, catalog.Sites[former.User])
}

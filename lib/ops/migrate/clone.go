package migrate

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"syscall"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/database"
	"iwx/lib/ops/accounts"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
)

// Clone copies a site with its files and databases to a new domain and a new user. The copy gets databases with
// names and passwords of their own. It gets no aliases, certificate, DNS records, mail or cron jobs. With Again,
// it replaces the files and rows of an existing site; see target.
func (m *Importer) Clone(original *site.Site, name string) (*Result, error) {
	domain, err := site.ParseDomain(name)
	if err != nil {
		return nil, err
	}
	e, err := describeSites(m.ctx, m.server, original, false, nil)
	if err != nil {
		return nil, err
	}
	if err := e.CheckNoHandMade(); err != nil {
		return nil, err
	}
	if err := e.checkLinks(); err != nil {
		return nil, err
	}
	left, err := e.partsOfFormerSites(original)
	if err != nil {
		return nil, err
	}
	if len(left) > 0 {
		m.server.Notef("included, but %s: %s", leftByFormer, human.JoinAtMost(left, 20))
	}
	result, err := m.copyTo(e, domain)
	if err != nil {
		return nil, err
	}
	if e.selection == nil {
		result.Items.Add("copy", "path", original.Dir, "all files of user "+original.User)
	} else {
		result.Items = append(result.Items, partSteps("path", e.selection.Paths, nil)...)
	}
	for _, of := range e.omitted {
		result.Items.Add("leave", "database", of.Name, reason(ownership.Foreign))
	}
	return result, nil
}

// checkLinks fails if the copy of one site of several would have a link that leads nowhere.
func (e *Export) checkLinks() error {
	if e.selection == nil || len(e.selection.Broken) == 0 {
		return nil
	}
	link := e.selection.Broken[0]
	return fault.Hint(fault.New(fault.Failed, "the copy would lack %s, which the link %s leads to", link.Target, link.Name),
		"delete the link, or mark its target as shared by running this for each site that uses it: iwx-site edit DOMAIN --app-dir %s",
		queue.Quote(link.Target))
}

// copyTo imports the export of one site as a new site with this domain.
func (m *Importer) copyTo(e *Export, domain string) (*Result, error) {
	original := e.sites[0]
	ids, err := sites.ReadIDs(m.server)
	if err != nil {
		return nil, err
	}
	r := &run{Importer: m, op: reconcile.Clone, copyOf: original.User, original: original, dumps: map[string]string{}}
	if err := r.findCopy(original, domain, ids); err != nil {
		return nil, err
	}
	from, to, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	// The export reports its progress from another goroutine, so a step has to be open for as long as that runs.
	defer m.server.AnnounceIfSlow("copy site " + original.Domain)()
	var skipped []string
	exported := panics.Start(func() (err error) {
		defer to.Close()
		skipped, err = e.Write(to, "")
		return err
	})
	r.prepare = func(r *run) error { return r.makeCopy(e, domain, ids.OfCopy(original, domain)) }
	result, err := m.importFrom(fmt.Sprintf("/proc/self/fd/%d", from.Fd()), r)
	from.Close()
	if exportErr := <-exported; exportErr != nil && !errors.Is(exportErr, syscall.EPIPE) {
		return nil, exportErr
	}
	if err == nil {
		result.Skipped = append(result.Skipped, skipped...)
		result.Notes = slices.Concat(e.Notes, result.Notes)
	}
	return result, err
}

// findCopy chooses the user of a copy. It only takes one with files if those are from an earlier copy of the same site,
// or if the administrator names the user and asks to replace them.
func (r *run) findCopy(original *site.Site, domain string, ids sites.IDs) error {
	row, err := r.server.Store.SiteNamed(r.ctx, domain)
	former, formerErr := r.server.Store.FormerSite(r.ctx, domain)
	if err = cmp.Or(err, formerErr); err != nil {
		return err
	}
	given := r.Options.User
	isCopy := func(s *site.Site) bool {
		// Earlier versions also recorded a live site as a copy once it had been replaced by its own staging copy.
		recorded := ids.IsCopy(s, original, domain) && !s.CreatedAt.Before(original.CreatedAt)
		return s.UID != original.UID && cmp.Or(given, s.User) == s.User && (recorded || r.Again && given != "")
	}
	switch {
	case row == nil || row.Domain != domain || row.Deleted || row.UID == original.UID:
	case isCopy(&row.Site) && r.Again:
		r.as, r.known, r.replacedSite = row.User, true, &row.Site
		r.keepsOrigin, err = r.isNoCopy(&row.Site, original)
		return err
	case isCopy(&row.Site):
		return fault.Hint(fault.New(fault.Failed, "site %s already exists", domain), "to refresh that copy: iwx-site clone --replace %s %s", original.Domain, domain)
	case r.Again:
		return fault.Hint(fault.New(fault.Failed, "site %s is not known to be a copy of %s", domain, original.Domain),
			"check the order of the arguments; to replace the files and databases of %s anyway, also name its user with --user", domain)
	}
	r.as, err = plan.UserForCopy(r.ctx, r.server, original, domain, given, r.DryRun)
	r.known = former != nil && former.User == r.as && isCopy(&former.Site)
	return err
}

// isNoCopy reports whether a site was not created by cloning the original, under any of its domains. Replacing its files
// does not make it a copy, so the next time needs a confirmation too.
func (r *run) isNoCopy(s, original *site.Site) (bool, error) {
	copies, err := sites.FindCopies(r.ctx, r.server, []*site.Site{original})
	return !slices.ContainsFunc(copies, func(c sites.Copy) bool { return c.Site.Domain == s.Domain }), err
}

// makeCopy turns the staged account of the original site into that of its copy.
func (r *run) makeCopy(e *Export, domain, id string) error {
	original := e.sites[0]
	if r.Crontab != "" && !r.moving {
		r.Skip("the crontab is not copied, so that no job runs twice or acts on the original; to see it: iwx-site cron show %s", original.Domain)
	}
	if original.OwnCrontab != "" && !r.moving {
		r.Skip("the site's own crontab is not copied; to see it: iwx-site cron show --own %s", original.Domain)
	}
	catalog, err := accounts.Read(r.ctx, r.server, r.as)
	if err == nil {
		err = catalog.AddPasswords(r.as)
	}
	if err != nil {
		return err
	}
	have := catalog.Of(r.as)
	if len(have.Sites) > 0 && r.replacedSite == nil {
		return fault.Hint(fault.New(fault.Failed, "user %s has other sites, whose files a refresh could replace", r.as), "iwx-account show %s", r.as)
	}
	l, err := e.logins()
	if err != nil {
		return err
	}
	var t *target
	var replaced map[string]string
	if r.replacedSite != nil {
		if t, err = r.openTarget(e, l); err != nil {
			return err
		}
		defer t.close()
		r.target, replaced = t, t.databases
		if err := r.keepEventStates(t); err != nil {
			return err
		}
		if t.keepsAddressRows, err = r.keepAddressRows(e, t); err != nil {
			return err
		}
	}
	r.Account = reconcile.CopyOf(r.Account, have, domain, replaced)
	r.ID = id
	if err := r.copyLogins(e, t, l); err != nil {
		return err
	}
	if t != nil {
		if err := r.dropUnowned(t); err != nil {
			return err
		}
	}
	installations, err := e.findInstallations()
	if err != nil {
		return err
	}
	return r.adaptFiles(original, t, l, installations)
}

// copyLogins adds the logins of the copy's databases to l, and renames the staged login files. t may be nil.
func (r *run) copyLogins(e *Export, t *target, l logins) error {
	files, err := os.OpenRoot(r.staged(archive.FilesDir))
	if err != nil {
		return err
	}
	defer files.Close()
	original := e.sites[0]

	// If the site shares the database of its user's first site, database.php has to keep leading to that one.
	borrows := slices.ContainsFunc(e.dumped, func(of *site.Database) bool { return !of.BelongsTo(original) && of.IsMain() })
	for i, of := range e.dumped { // in the order of r.Databases
		name, existing := r.Databases[i].Name, t.database(of.Name)
		r.dumps[name] = of.Name
		if hasChosenPassword(existing) { // It has no login files, and only target.keepLogins can write its login.
			l.copies[of.Name] = site.Database{Name: name}
			if err := removeLoginFiles(files, of); err != nil {
				return err
			}
			continue
		}
		if existing != nil {
			r.Databases[i].Password = t.toSource.passwords[name]
		}
		r.Databases[i].Password = cmp.Or(r.Databases[i].Password, site.NewDatabase(name).Password)
		l.copies[of.Name] = r.Databases[i]

		// Programs that read the original's login file get the copy's.
		copied := site.Database{Name: name, Site: &site.Site{}, Own: of.BelongsTo(original) && !borrows}
		if existing != nil && !borrows {
			copied = *existing
		}
		old, now := path.Base(database.LoginFile(of)), path.Base(database.LoginFile(&copied))
		if link := path.Join(site.HomeName, old); old != now && files.Rename(link, path.Join(site.HomeName, now)) == nil {
			if err := files.Symlink(now, link); err != nil {
				return err
			}
		}
	}
	return nil
}

// removeLoginFiles removes the files in which iwx has written the login of a database.
func removeLoginFiles(files *os.Root, of *site.Database) error {
	for _, name := range database.LoginFiles(of) {
		if bytes.Contains(ownership.ReadText(files, name, appurl.MaxFile), []byte(database.LoginMark)) {
			if err := files.Remove(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// logins returns all database logins of the exported site's user.
func (e *Export) logins() (logins, error) {
	l := logins{passwords: map[string]string{}, hashes: map[string]string{}, copies: map[string]site.Database{}}
	for _, u := range slices.Concat(e.sites[0].DatabaseUsers, e.DatabaseUsers) { // the latter have the present hashes
		if l.hashes[u.Name] = u.Hash; u.Hash == site.UnknownHash { // The other kind is much slower to compare.
			l.hashes[u.Name] = u.SHA2
		}
	}
	all := slices.Concat(e.dumped, e.omitted)
	if len(all) == 0 {
		return l, nil
	}
	server, err := database.Open(e.ctx, e.server)
	if err != nil {
		return l, err
	}
	for _, of := range all {
		l.passwords[of.Name] = server.Password(of)
	}
	return l, nil
}

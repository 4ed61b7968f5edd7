// Package migrate moves accounts into and out of the cluster: it exports one to an archive, imports one from an
// archive of iwx or cPanel, and clones a site by doing both. Package archive has the format.
package migrate

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/dns"
	"iwx/lib/inventory"
	"iwx/lib/local"
	"iwx/lib/ops/accounts"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Export is some sites of one user, with everything that belongs to them and to that user.
type Export struct {
	*archive.Account
	Notes     []string // how the user's files and databases were divided, a sentence each
	Warnings  []string // about what the site refers to and lacks
	HasExtras bool     // it includes more than what belongs to the site

	server    *local.Server
	ctx       context.Context
	sites     []*site.Site
	dumped    []*site.Database     // the databases
	omitted   []*site.Database     // the user's other databases
	selection *ownership.Selection // nil if no site is left out
	owners    *ownership.Map       // from which the selection was made; nil if the caller has made it
	databases *database.Server
	catalog   *accounts.Catalog
}

// NewExport describes a site, or with wholeUser all the sites of its user. A site comes with everything that it may
// need, unless there is a choice: it then has what a split would give it. One site of several never comes with the
// account's SSH keys or SFTP password.
func NewExport(ctx context.Context, server *local.Server, s *site.Site, wholeUser bool, choice *ownership.Choice) (*Export, error) {
	var selection *ownership.Selection
	if choice != nil {
		list, err := sites.OfUser(ctx, server, s)
		if err != nil {
			return nil, err
		}
		selection, err = selectParts(ctx, server, list, *choice)
		if err != nil {
			return nil, err
		}
	}
	e, err := describeSites(ctx, server, s, wholeUser, selection)
	if err != nil {
		return nil, err
	}
	switch {
	case choice != nil:
		e.dropAccountParts()
		e.noteSelection()
		e.Warnings = missingSteps(selection).Warnings()
	case !wholeUser:
		if e.selection != nil && e.Crontab != "" {
			e.noteExtra("shared with other sites", []string{"the crontab"})
		}
		left, err := e.partsOfFormerSites(s)
		if err != nil {
			return nil, err
		}
		e.noteExtra(leftByFormer, left)
	}
	if e.databases != nil { // An import holds them again.
		e.databases.DumpAsEnabled(s.HeldEvents)
	}
	return e, e.describeDomains()
}

// dropAccountParts leaves out what belongs to the account as a whole. Database users stay if the site may log in as them.
func (e *Export) dropAccountParts() {
	e.Crontab = ""
	e.DatabaseUsers = lists.Filter(e.DatabaseUsers, func(u site.DatabaseUser) bool {
		return len(u.Grants) > 0 || e.selection.TakesDatabase(u.Name)
	})
}

// sshDir has the user's private keys, and the authorized keys unless iwx manages those.
const sshDir = site.HomeName + "/.ssh"

// selectForSite selects all that the first of a user's sites may need, and notes what that is.
func (e *Export) selectForSite(list []*site.Site) error {
	s := list[0]
	owners, err := ownership.Find(e.ctx, e.server.Root, list, "")
	if err != nil {
		return err
	}
	choice := ownership.Choice{Unassigned: true}
	if ownership.Live(e.server.Root, s).Has(sshDir) {
		choice.Except = []string{sshDir}
	}
	e.owners, e.selection = owners, owners.Select(s, choice)
	e.noteSelection()
	e.note("left out, because it opens the whole account", accountLogins(s))
	return nil
}

// accountLogins names the ways to log in that a site shares with the other sites of its user.
func accountLogins(s *site.Site) (parts []string) {
	if len(s.Keys) > 0 {
		parts = append(parts, "the authorized SSH keys")
	}
	if s.Password != "" {
		parts = append(parts, "the SFTP password")
	}
	return parts
}

// partsOfFormerSites names what the archive has of sites that were split off or deleted.
func (e *Export) partsOfFormerSites(s *site.Site) ([]string, error) {
	list, err := sites.OfUser(e.ctx, e.server, s)
	if err != nil {
		return nil, err
	}
	former, err := e.server.Store.SitesLost(e.ctx, s.User, list, e.server.Now())
	if err != nil || former == nil {
		return nil, err
	}
	owners, err := ownership.Find(e.ctx, e.server.Root, list, "", former...)
	if err != nil {
		return nil, err
	}
	var left []string
	for _, of := range owners.Databases(s, ownership.Former) {
		if slices.Contains(database.Names(e.dumped), of.Name) {
			left = append(left, "database "+of.Name)
		}
	}
	return append(left, slices.DeleteFunc(owners.Paths(s, ownership.Former), e.skips)...), nil
}

const leftByFormer = "left by sites that were split off or deleted"

// noteSelection says what is included without being the site's own, and what is left out.
func (e *Export) noteSelection() {
	selection := e.selection
	notKnown := "not known to belong to " + e.sites[0].Domain
	e.noteExtra("shared with other sites", partsOf(selection, ownership.Shared, true))
	e.noteExtra(notKnown, partsOf(selection, ownership.Unassigned, true))
	e.noteExtra(leftByFormer, partsOf(selection, ownership.Former, true))
	e.noteExtra("used only by other sites", partsOf(selection, ownership.Foreign, true))
	e.note("left out, because it is shared with other sites", partsOf(selection, ownership.Shared, false))
	e.note("left out, because it is "+notKnown, partsOf(selection, ownership.Unassigned, false))
	e.note("left out, because it was "+leftByFormer, partsOf(selection, ownership.Former, false))
	e.note("left out, because only other sites use it", partsOf(selection, ownership.Foreign, false))
}

func (e *Export) noteExtra(why string, list []string) {
	e.HasExtras = e.HasExtras || len(list) > 0
	e.note("included, but "+why, list)
}

func (e *Export) note(text string, list []string) {
	if len(list) > 0 {
		e.Notes = append(e.Notes, text+": "+human.JoinAtMost(list, 20))
	}
}

// describeSites is NewExport without zones and mail. selection says what to include; if it is nil, that is all that
// the site may need.
func describeSites(ctx context.Context, server *local.Server, s *site.Site, wholeUser bool, selection *ownership.Selection) (*Export, error) {
	list, err := sites.OfUser(ctx, server, s)
	if err != nil {
		return nil, err
	}
	e := &Export{server: server, ctx: ctx, sites: list, selection: selection}
	if wholeUser {
		slices.SortStableFunc(e.sites, func(a, b *site.Site) int { return a.CreatedAt.Compare(b.CreatedAt) })
	}
	e.dumped = site.AllDatabases(list)
	if selection == nil && !wholeUser && len(list) > 1 {
		if err := e.selectForSite(list); err != nil {
			return nil, err
		}
	}
	if e.selection != nil {
		e.keepOnly(s)
	}
	if e.catalog, err = accounts.Read(ctx, server, s.User); err == nil {
		err = e.catalog.AddSecrets(ctx, s.User)
	}
	if err != nil {
		return nil, err
	}
	e.Account = e.catalog.Of(s.User).Copy()
	inventory.Strip(inventory.Export, e.Account)
	if e.selection != nil {
		e.Keys, e.Password = nil, ""
	}
	e.KeepDomains(func(string) bool { return false })
	e.Sites = lists.Filter(e.Sites, func(described archive.Site) bool { return wholeUser || described.Domain == s.Domain })
	if e.Sites == nil {
		return nil, fault.New(fault.Failed, "site %s is being deleted", s.Domain)
	}
	if path.Dir(s.Dir) != archive.DefaultHomes {
		e.Dir = s.Dir
	}
	ids, err := sites.ReadIDs(server)
	if err != nil {
		return nil, err
	}
	e.ID = ids.OfExport(s)
	return e, e.describeDatabases()
}

// describeDomains adds the zones and the mail of the exported sites, without the DNS records that lead mail to this
// cluster. It names the account's holdings that an archive cannot have.
func (e *Export) describeDomains() error {
	whole := e.catalog.Of(e.User)
	e.Zones, e.MailDomains, e.Addresses = whole.Zones, whole.MailDomains, whole.Addresses
	belowSite := e.CoveredBySites()
	included := func(domain string) bool {
		if owner := e.catalog.Owners.Of(domain); owner.Site != "" {
			return e.Site(owner.Site) != nil
		}
		return e.selection == nil || belowSite(domain)
	}
	e.KeepDomains(included)
	for _, domain := range whole.MailGrants {
		e.Skip("the grant to send as %s is left out; to set it in the new cluster: iwx-account grant %s %[1]s", domain, e.User)
	}
	e.OtherDomains = slices.Compact(slices.Sorted(slices.Values(slices.DeleteFunc(e.Domains(), belowSite))))
	holdings, err := e.server.Store.Holdings(e.ctx)
	keys, keysErr := e.server.Store.ZoneKeys(e.ctx)
	for _, held := range holdings {
		switch {
		case held.User != e.User, held.Site != "" && e.Site(held.Site) == nil:
		case held.Part.Name == inventory.ZoneKey && keys[held.Domain].Active:
			e.Skip("zone %s was signed, and archives have no DNSSEC keys; to keep it resolving, remove its DS record at the registrar, and wait for "+
				"that to expire before you change its name servers; then run iwx-dns sign %[1]s in the new cluster, and publish the new DS record", held.Domain)
		case held.Part.Name == inventory.ZoneKey:
		case !held.Part.In(inventory.Export):
			e.Skip("%s is left out, because archives never have one; set it again in the new cluster", held)
		case !included(held.Domain):
			e.Skip("the archive lacks %s, which belongs to the whole account; to include it: iwx-site export --user %s", held, e.User)
		}
	}
	return cmp.Or(err, keysErr, accounts.EachMailSet(e.ctx, e.server, e.Account, (*dns.Zone).DropCopies))
}

// keepOnly leaves out what is not selected for a site.
func (e *Export) keepOnly(s *site.Site) {
	all := e.dumped
	e.sites = []*site.Site{s}
	e.dumped = lists.Filter(all, func(of *site.Database) bool { return e.selection.TakesDatabase(of.Name) })
	e.omitted = lists.Filter(all, func(of *site.Database) bool { return !e.selection.TakesDatabase(of.Name) })
}

// describeDatabases adds the databases and their users, with the passwords that these have now: a customer can
// change them by SQL.
func (e *Export) describeDatabases() (err error) {
	list := e.dumped
	if e.Databases, e.DatabaseUsers = nil, nil; len(list) == 0 && e.sites[0].DatabaseUsers == nil {
		return nil
	}
	if e.databases, err = database.Open(e.ctx, e.server); err != nil {
		return err
	}
	user := *e.sites[0]
	names := database.Names(list)
	user.KeepGrants(names)
	for _, u := range user.DatabaseUsers {
		names = append(names, u.Name)
	}
	hashes, err := e.databases.Hashes(e.ctx, names)
	for i, u := range user.DatabaseUsers {
		ofOthers := slices.Contains(database.Names(e.omitted), u.Name) || len(e.sites[0].DatabaseUsers[i].Grants) > 0
		if ofOthers && len(u.Grants) == 0 && !slices.Contains(database.Names(list), u.Name) {
			continue
		}
		e.DatabaseUsers = append(e.DatabaseUsers, u.WithHash(hashes[u.Name]))
	}
	for _, of := range list {
		d := site.Database{Name: of.Name, Password: e.databases.Password(of)}
		if hash := hashes[d.Name]; hash != "" && !site.MatchesDatabaseHash(hash, d.Password) && user.DatabaseUser(d.Name) == nil {
			e.DatabaseUsers = append(e.DatabaseUsers, site.DatabaseUser{Name: d.Name}.WithHash(hash))
		}
		e.Databases = append(e.Databases, d)
	}
	return err
}

// Write writes the archive, and returns a sentence for each thing that it has left out. compression is as for
// archive.NewWriter.
func (e *Export) Write(to io.Writer, compression string) (skipped []string, err error) {
	s := e.sites[0]
	stage, err := snapshot.NewStage(filepath.Join("/", e.server.Root, path.Dir(s.Dir)))
	if err != nil {
		return nil, err
	}
	defer stage.Remove()
	w, err := archive.NewWriter(to, compression)
	if err != nil {
		return nil, err
	}
	if err := w.Account(e.Account); err != nil {
		return nil, err
	}
	if skipped, err = e.writeDatabases(w, filepath.Join(stage.Dir, "dump")); err != nil {
		return nil, err
	}
	w.SQLite = &archive.SQLite{Scratch: filepath.Join(stage.Dir, "sqlite")}
	if w.SQLite.Shared, err = snapshot.SQLiteIsShared(e.ctx, e.server, s.Dir, e.sites); err != nil {
		return nil, err
	}
	wait.Report(e.ctx, "files")
	// The final slash follows a link to another disk, which only root can have put in the place of the directory.
	if err := w.Tree(e.ctx, archive.FilesDir, filepath.Join("/", e.server.Root, s.Dir)+"/", e.skips); err != nil {
		return nil, err
	}
	if err := e.writeMail(w, filepath.Join(stage.Dir, "note")); err != nil {
		return nil, err
	}
	return slices.Concat(e.Skipped, skipped, w.Skipped), w.Close()
}

// writeDatabases adds a new dump of each database. They pass through a file, since a tar header needs their size.
func (e *Export) writeDatabases(w *archive.Writer, scratch string) (skipped []string, err error) {
	list := e.dumped
	if len(list) == 0 {
		return nil, nil
	}
	content, err := e.databases.Read(e.ctx, database.Names(list)...)
	if err != nil {
		return nil, err
	}
	for _, of := range list {
		if !content.Exists(of.Name) || content.Incomplete(of.Name) {
			return nil, fault.Hint(fault.New(fault.Failed, "database %s is missing or only partially restored", of.Name), "iwx-backup restore %s", database.Selector(of))
		}
		wait.Report(e.ctx, "database %s", of.Name)
		broken, err := sqldump.DumpTo(e.ctx, e.databases, of, scratch, content)
		if err == nil {
			err = w.File(path.Join(archive.DatabasesDir, of.Name+".sql"), scratch)
		}
		if err = cmp.Or(err, os.Remove(scratch)); err != nil {
			return nil, err
		}
		if broken != nil {
			skipped = append(skipped, fmt.Sprintf("broken tables or views of database %s: %s", of.Name, human.JoinAtMost(broken, 10)))
		}
	}
	return skipped, nil
}

// skips reports whether a path in the user's directory is left out.
func (e *Export) skips(name string) bool {
	return !ownership.IsContent(name) || e.selection != nil && e.selection.Skips(name)
}

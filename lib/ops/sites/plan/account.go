package plan

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/dns"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Account is the plan for an account, with what it takes to turn its description into sites.
type Account struct {
	*reconcile.Plan
	Before []*site.Site // the sites that Have describes
	Former *site.Site   // the deleted site that returns, from Revival; may be nil
	Origin string       // for site.Account.Origin; "" to leave that alone
	CopyOf string       // see Request.CopyOf
	Source string       // the file that describes it, for errors; may be ""

	// ChosenHashes has the passwords that the logins of a returning site had, as in site.Site.
	ChosenHashes map[string]string

	Inherits bool // a new user may take over the directory of a deleted one

	// Defines reports whether that file has a record set. It may be nil.
	Defines func(zone string, key dns.Key) bool

	// HasFile reports whether a file comes with the plan, by its path in the user's directory. It is nil if none do.
	HasFile func(name string) bool

	Sites []*site.Site // the sites that After describes; Plan.Account sets this
	moved []string     // the aliases that pass from one of them to another

	HeldEvents []site.Event // for an import: the events that wait afterwards
}

// sourceOfFiles returns a site with the programs and the document root that it has in the description, if its files are
// replaced with those that come from there. Otherwise it returns nil.
func (a *Account) sourceOfFiles(s *site.Site) *site.Site {
	described := a.Want.Site(s.Domain)
	if described == nil {
		return nil
	}
	source := *s
	source.Programs, source.Docroot = described.Programs, described.Docroot
	if a.Op == reconcile.Rollback || a.HasFile != nil && a.HasFile(source.RelativeRoot()) {
		return &source
	}
	return nil
}

// isOfDeletedSite reports whether a database is still that of a site which the plan deletes. It only passes to the
// account with that deletion.
func (a *Account) isOfDeletedSite(d site.Database) bool {
	owner := a.Have.SiteWith(d.Name)
	return owner != nil && a.After.Site(owner.Domain) == nil
}

// At puts the file and a field in front of each error, if the description is from a file. field may be "".
func (a *Account) At(field string, err error) error {
	if joined, is := err.(interface{ Unwrap() []error }); is {
		return errors.Join(lists.Map(joined.Unwrap(), func(err error) error { return a.At(field, err) })...)
	} else if a.Source == "" {
		return err
	}
	if hint := fault.HintOf(err); strings.Contains(hint, "--") && !strings.Contains(hint, "iwx-") {
		err = fault.Hint(err, "%s\nin a description, use the field in place of such a flag; see iwx-account(8)", hint)
	}
	return fault.Wrap(err, "%s", strings.TrimSuffix(a.Source+": "+field, ": "))
}

// FieldOf returns the field that has one of the names of a site.
func FieldOf(domain, name string) string {
	if name == domain {
		return "sites[" + domain + "].domain"
	}
	return "sites[" + domain + "].aliases"
}

// Account adds the sites that a plan creates or changes to the change, and with them the user and the databases.
func (p *Plan) Account(a *Account) error {
	var wrong fault.List
	for _, name := range a.Names(reconcile.Create, reconcile.Database) {
		if d := a.After.Database(name); a.Former == nil {
			d.Password = cmp.Or(d.Password, site.NewDatabase(name).Password)
		}
		wrong.Add(p.checkDatabaseName(a, "databases", name))
	}
	for _, name := range a.Names(reconcile.Create, reconcile.DatabaseUser) {
		wrong.Add(p.checkDatabaseName(a, "database_users", name))
	}
	for _, had := range a.Have.Sites {
		if now := a.After.Site(had.Domain); now != nil {
			for _, alias := range had.Aliases {
				if !slices.Contains(now.Aliases, alias) && slices.Contains(a.After.SiteNames(), alias) {
					a.moved = append(a.moved, alias)
				}
			}
		}
	}
	for _, described := range a.After.Sites {
		wrong.Add(p.describedSite(a, described))
	}
	for _, domain := range a.Names(reconcile.Delete, reconcile.Site) { // They are deleted afterwards, which is too late to refuse.
		trial := &state.SiteChange{Zones: a.After.Zones, DeletedZones: a.Names(reconcile.Delete, reconcile.Zone)}
		_, err := dnsops.Release(p.ctx, p.editor.Server, a.Have.Site(domain).Names(), trial)
		wrong.Add(a.At("sites", err))
	}
	p.Change.LastUID = p.last
	// A fault of the user is that of each site.
	return errors.Join(slices.CompactFunc(wrong, func(a, b error) bool { return a.Error() == b.Error() })...)
}

// checkDatabaseName anticipates Commit, which cannot say where in a file a name is, and comes after the
// files of a deleted site have been restored.
func (p *Plan) checkDatabaseName(a *Account, list, name string) error {
	if a.Source == "" && a.Former == nil {
		return fault.Wrap(site.CheckDatabaseName(name), "database")
	}
	var uid uint32
	if len(a.Before) > 0 {
		uid = a.Before[0].UID
	}
	return a.At(list+"["+name+"].name", p.editor.Store.CheckDatabaseFree(p.ctx, name, uid))
}

func (p *Plan) describedSite(a *Account, described archive.Site) error {
	row, err := p.editor.Store.SiteNamed(p.ctx, described.Domain)
	if err != nil {
		return err
	}
	s := site.Site{Domain: described.Domain, CreatedAt: p.editor.Now().UTC(), CreatedBy: p.editor.Operator()}
	had, others := a.Have.Site(s.Domain), slices.Concat(a.Sites, a.Before)
	switch {
	case had != nil && row != nil:
		s = row.Site
	case a.Former != nil:
		s, row = *a.Former, nil
	case len(others) > 0:
		s.Account, s.Additional, row = others[0].Account, true, nil
	default: // Its programs may read the login file of an additional site.
		s.Additional = a.HasFile != nil && a.HasFile(site.HomeName+"/database-"+described.Database+".php")
		s.User, row = a.After.User, nil
	}
	a.After.Configure(&s)
	s.Databases = slices.DeleteFunc(s.Databases, a.isOfDeletedSite)
	if had == nil && a.Op == reconcile.Import {
		s.HoldJobs(len(others) == 0)
	}
	if a.Op == reconcile.Import {
		s.HeldEvents = a.HeldEvents
	}
	had = cmp.Or(had, &archive.Site{})
	if s.Origin = cmp.Or(a.Origin, s.Origin); had.Database != "" && s.Database == "" {
		s.DatabaseSalt = rand.Text() // A later database gets another password.
	}
	if err := p.claimNames(a, &s, had); err != nil {
		return err
	}
	if len(others) == 0 {
		if err := p.createUser(a, &s); err != nil {
			return a.At("user", err)
		}
	}
	p.claim(&s)
	a.Sites = append(a.Sites, &s)
	if s.Quota != a.Have.Quota && len(a.Sites) == 1 && a.Op == reconcile.Apply {
		if err := p.checkQuota(&s); err != nil {
			return a.At("quota", err)
		}
	}
	if err = p.provide(&s, described, had); err == nil {
		err = p.putIfChanged(a, s, row)
	}
	if specs := p.Change.Specs; len(specs) > 0 && specs[len(specs)-1].Domain == s.Domain {
		s = specs[len(specs)-1].Site // Put has derived some of its fields.
	}
	return a.At("sites["+s.Domain+"]", err)
}

// createUser gives the first site of an account its user. A description that only has the name of an earlier user does
// not get the files which that one has left.
func (p *Plan) createUser(a *Account, s *site.Site) error {
	if err := p.newUser(s, s.User); err != nil || p.Change.NewHomes[s.Domain] || a.Former != nil || a.Inherits {
		return err
	}
	former, err := p.editor.Store.FormerSiteOfUser(p.ctx, s.User)
	hint := "move it out of the way, or choose another user: --user NAME"
	if a.Op == reconcile.Apply {
		if hint = "move it out of the way, or choose another user"; former != nil {
			hint += "; if this is the same customer, first run: iwx-backup restore " + former.Domain
		}
	}
	return cmp.Or(err, fault.Hint(fault.New(fault.Failed, "%s still has the files of a deleted site", s.Dir), "%s", hint))
}

// claimNames fails unless the names that a site gets are free.
func (p *Plan) claimNames(a *Account, s *site.Site, had *archive.Site) error {
	added := lists.Filter(s.Names(), func(name string) bool { return !slices.Contains(had.Names(), name) })
	if err := cmp.Or(p.readUsers(), p.readNames(added)); err != nil {
		return err
	}
	for _, name := range added {
		if slices.Contains(a.moved, name) {
			delete(p.names, name)
		}
	}
	before := a.Former
	if had.Domain != "" {
		before = &site.Site{Domain: had.Domain, Aliases: had.Aliases}
	}
	for _, name := range added { // One at a time, so that an error can name its field.
		one := *s
		var err error
		if one.Aliases = []string{name}; name == s.Domain {
			if one.Aliases, err = nil, p.checkNew(name); err != nil {
				if row, _ := p.editor.Store.SiteNamed(p.ctx, name); row != nil && row.User != s.User {
					err = fault.Hint(err, "it belongs to account %s: iwx-account show %[1]s", row.User)
				}
			}
		}
		err = cmp.Or(err, p.checkFree(&one, before, cmp.Or(a.CopyOf, s.User)), p.checkUnserved([]string{name}))
		before = cmp.Or(before, &site.Site{Domain: s.Domain})
		if err != nil {
			return a.At(FieldOf(s.Domain, name), err)
		}
	}
	p.added[s.Domain] = had.Domain == ""
	return nil
}

// provide gives a site the PHP and the certificate of its description, where those have changed.
func (p *Plan) provide(s *site.Site, described archive.Site, had *archive.Site) error {
	if s.PHP != had.PHP {
		if err := p.setPHP(s, s.PHP); err != nil {
			return err
		}
	}
	challenges, renamed := s.Challenges, !slices.Equal(s.Aliases, had.Aliases)
	switch pem := []byte(described.Certificate); {
	case described.Certificate != had.Certificate && len(pem) == 0:
		s.Certificate = ""
	case described.Certificate != had.Certificate:
		pair, err := site.ParsePair(pem, pem, s.Names(), p.editor.Now())
		if err != nil {
			return fault.Errorf("certificate: %w", err)
		}
		p.setCertificate(s, pair)
	case renamed && s.Certificate != "" && !described.AutoTLS:
		pem, err := p.editor.Store.SiteCertificate(p.ctx, s.Certificate)
		if err = cmp.Or(err, site.CheckCovers(pem, s.Names())); err != nil {
			return err
		}
	}
	if s.Challenges = challenges; !described.AutoTLS {
		s.Challenges = ""
	} else if challenges == "" || renamed && had.AutoTLS {
		return p.setAuthority(s)
	}
	return nil
}

// putIfChanged is Put for a site that was as in row, or is new if that is nil.
func (p *Plan) putIfChanged(a *Account, s site.Site, row *state.SiteRow) error {
	if row == nil {
		return p.Put(s)
	}
	if source := a.sourceOfFiles(&row.Site); source != nil {
		if err := p.editor.ExchangeFiles(p.Change, source, &s); err != nil {
			return err
		}
	}
	spec := site.Spec{Site: s, VHost: row.VHost, Pool: row.Pool}
	switch {
	case spec.Equal(&row.Spec) && (a.HasFile == nil || len(a.Sites) > 1): // Files need one site in the change.
		return nil
	case a.Op == reconcile.Rollback && s.RoutesLike(&row.Site): // Nothing to render, so a broken template does not matter.
		p.Change.Specs = append(p.Change.Specs, spec)
		return s.Check()
	case s.Suspended:
		p.DropBadCertificate(&s)
	}
	if a.Op != reconcile.Apply {
		return p.Put(s)
	}
	p.htaccess = s.Htaccess != row.Htaccess
	return p.Update(row, s)
}

// UserForCopy returns the name of the user for the copy of a site: name, or if that is "" one that is derived from
// the domain. It fails if the domain or the name is taken, so that nothing is copied in vain.
func UserForCopy(ctx context.Context, server *local.Server, original *site.Site, domain, name string, dryRun bool) (string, error) {
	editor, err := sites.Begin(ctx, server, dryRun) // The lock removes the user that a killed clone has left.
	if err != nil {
		return "", err
	}
	defer editor.Unlock()
	r := Request{Domain: domain, CopyOf: original.User, Settings: Settings{User: name, Template: "default"}}
	r.Parse(ctx, server.Caller)
	ch, err := NewSites(ctx, editor, []Request{r})
	if err != nil {
		return "", err
	}
	return ch.Specs[0].User, nil
}

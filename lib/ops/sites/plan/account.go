package plan

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"iwx/lib/archive"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Import is an account from an archive.
type Import struct {
	*archive.Account
	As      string // the name of its user here; "" for the one in the archive
	Trusted bool   // it is this cluster's own, so it may have settings that reach beyond the account
	CopyOf  string // see Request.CopyOf
	Bytes   int64  // of its files

	// HasFile reports whether the archive has a file, by its path in the user's directory.
	HasFile func(name string) bool

	Private map[string][]string // by domain: patterns to close, even in a site that exists

	// Plan.Account sets these.
	Before []*site.Site // the user's sites, if an earlier archive of the account was imported
}

// Skip notes something that is not carried over.
func (i *Import) Skip(format string, args ...any) {
	i.Skipped = append(i.Skipped, fmt.Sprintf(format, args...))
}

// origin identifies the account in later archives. One without an ID cannot be refreshed, since anyone could pose as it.
func (i *Import) origin() string {
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Append(nil, i.User, " ", cmp.Or(i.ID, rand.Text()))))
}

// Account plans the sites of an account, with its user and its databases. If the account was imported before,
// the existing sites keep their settings, and what is new is added. The first of the change's specs has the settings
// of the user.
func (p *Plan) Account(i *Import) error {
	for _, s := range i.Sites {
		row, err := p.editor.Store.SiteNamed(p.ctx, s.Domain)
		if err != nil {
			return err
		}
		if row != nil && !row.Deleted && row.Origin == i.origin() && cmp.Or(i.As, row.User) == row.User {
			if i.Before, err = sites.OfUser(p.ctx, p.editor.Server, &row.Site); err != nil {
				return err
			}
			break
		}
	}
	for n, old := range i.Before {
		s := *old
		if n == 0 {
			i.addDatabases(&s)
		}
		err := p.renewCertificate(i, &s)
		for _, name := range s.Names() {
			if i.Private[name] != nil {
				err = cmp.Or(err, setClosed(&s, i.Private[name], nil))
			}
		}
		if err == nil && (n == 0 || len(s.Closed) != len(old.Closed) || s.Certificate != old.Certificate) {
			err = p.Put(s)
		}
		if err != nil {
			return err
		}
	}
	var wrong []error
	for n := range i.Sites {
		s := &i.Sites[n]
		if slices.ContainsFunc(i.Before, func(old *site.Site) bool { return slices.Contains(old.Names(), s.Domain) }) {
			continue
		}
		r, err := p.requestFor(i, s)
		if err == nil {
			err = p.Add(r)
		}
		if err != nil {
			wrong = append(wrong, err)
		}
	}
	if wrong != nil { // A fault of the user is that of each site.
		return errors.Join(slices.CompactFunc(wrong, func(a, b error) bool { return a.Error() == b.Error() })...)
	}
	p.Change.LastUID = p.last
	if first := &p.Change.Specs[0]; i.Before == nil && !p.Change.NewHomes[first.Domain] {
		return fault.Hint(fault.New(fault.Failed, "%s still has the files of a deleted site", first.Dir), "move it out of the way, or choose another user: --user NAME")
	}
	return nil
}

// renewCertificate gives a site the certificate from a newer archive, if that one expires later than its own.
func (p *Plan) renewCertificate(i *Import, s *site.Site) error {
	at := slices.IndexFunc(i.Sites, func(from archive.Site) bool { return from.Domain == s.Domain && from.Certificate != "" })
	if at < 0 {
		return nil
	}
	pem := []byte(i.Sites[at].Certificate)
	pair, err := site.ParsePair(pem, pem, s.Names(), p.editor.Now())
	if err != nil {
		i.Skip("the certificate of %s is left out: %s", s.Domain, fault.Message(err))
		return nil
	}
	if s.Certificate != "" {
		present, err := p.editor.Store.SiteCertificate(p.ctx, s.Certificate)
		if err != nil {
			return err
		}
		if expires, err := site.Expires(present); err != nil || !pair.Expires.After(expires) {
			return err
		}
	}
	challenges := s.Challenges
	p.setCertificate(s, pair)
	s.Challenges = challenges
	return nil
}

// addDatabases gives the user of s those of the account's databases that it lacks and that belong to no new site, and
// the account's database users.
func (i *Import) addDatabases(s *site.Site) {
	had := site.AllDatabases(i.Before)
	s.Databases = slices.Clone(s.Databases)
	users := slices.Clone(i.DatabaseUsers)
	for n := range i.Databases {
		d := &i.Databases[n]
		if !site.IsDatabasePassword(d.Password) {
			if d.Password != "" && !slices.ContainsFunc(users, func(u site.DatabaseUser) bool { return u.Name == d.Name }) {
				users = append(users, site.DatabaseUser{Name: d.Name, Hash: site.HashDatabasePassword(d.Password)})
			}
			d.Password = site.NewDatabase(d.Name).Password
		}
		ofNewSite := slices.ContainsFunc(i.Sites, func(o archive.Site) bool {
			return o.Database == d.Name && !slices.ContainsFunc(i.Before, func(old *site.Site) bool { return slices.Contains(old.Names(), o.Domain) })
		})
		if !ofNewSite && !slices.ContainsFunc(had, func(of *site.Database) bool { return of.Name == d.Name }) {
			s.Databases = append(s.Databases, site.Database{Name: d.Name, Password: d.Password})
		}
	}
	for _, u := range users {
		s.DatabaseUsers = append(withoutUser(s.DatabaseUsers, u.Name), u)
	}
}

// requestFor converts a site of an account. What this cluster cannot or must not take over is left out and noted.
func (p *Plan) requestFor(i *Import, from *archive.Site) (*Request, error) {
	r := &Request{Domain: from.Domain, CopyOf: i.CopyOf}
	r.Docroot = cmp.Or(from.Docroot, site.RootName)
	r.hasRoot = r.Docroot == site.RootName || i.HasFile(r.Docroot)
	r.Site = site.Site{
		Domain: from.Domain, Aliases: from.Aliases, Settings: from.Settings, Account: site.Account{Localhost: true, Shell: noShell}, CreatedAt: p.editor.Now().UTC(), CreatedBy: p.editor.Operator(),
	}
	s := &r.Site
	s.Docroot, s.PHP = "", "" // The request sets these, once it has checked them against this cluster.
	s.Template, s.Closed = cmp.Or(s.Template, "default"), slices.Concat(s.Closed, i.Private[s.Domain])
	if len(p.Change.Specs) > 0 {
		r.Owner = p.Change.Specs[0].User
	} else if err := p.setImportedUser(i, r); err != nil {
		return nil, err
	}
	if at := slices.IndexFunc(i.Databases, func(d site.Database) bool { return d.Name == from.Database }); at >= 0 {
		s.Database, s.DatabasePassword = from.Database, i.Databases[at].Password
		s.Additional = i.HasFile(site.HomeName + "/database-" + s.Database + ".php") // its programs read that file
		if err := site.CheckDatabaseName(s.Database); err != nil {
			return nil, fault.Errorf("database: %w", err)
		}
	}

	if s.Htaccess == site.FullHtaccess && !i.Trusted {
		s.Htaccess = site.OwnHtaccess
		i.Skip("%s gets --htaccess own instead of full, which would let it read other sites", s.Domain)
	}
	if s.UsesVarnish() && !unit.HasVarnish() {
		i.Skip("%s gets no page cache, login limit or shield, since Varnish is not installed here; see iwx-cache(7)", s.Domain)
		s.Cache, s.LoginLimit, s.Shield = 0, 0, false
	}
	if s.Proxy != "" && !i.Trusted {
		i.Skip("%s is not forwarded to its application, since that address may be another one here; to forward it: iwx-site edit %[1]s --proxy %s", s.Domain, s.Proxy)
		s.Proxy, s.Closed = "", append(s.Closed, "^/") // its files were not public
	}
	if p.editor.Web != nil {
		if _, err := vhost.FindTemplate(p.editor.Root, s.Template, p.editor.Web.Syntax); err != nil {
			i.Skip("%s gets the default template, since there is none named %s here", s.Domain, s.Template)
			s.Template = "default"
		}
	}
	r.PHP = from.PHP
	if _, err := phpfpm.Named(p.editor.Root, from.PHP); from.PHP == "yes" || from.PHP != "" && err != nil {
		r.PHP = newestPHP
		if err := p.setPHP(s, newestPHP); err != nil {
			return nil, fault.Errorf("site %s: %w", s.Domain, err)
		}
		if from.PHP != "yes" {
			i.Skip("%s runs PHP %s instead of %s, which is not installed", s.Domain, s.PHP, from.PHP)
		}
	}

	if from.Certificate != "" {
		if pair, err := site.ParsePair([]byte(from.Certificate), []byte(from.Certificate), s.Names(), p.editor.Now()); err != nil {
			i.Skip("the certificate of %s is left out: %s; to get a new one: iwx-site edit %[1]s --tls auto", s.Domain, fault.Message(err))
		} else {
			p.setCertificate(s, pair)
		}
	}
	if from.AutoTLS && p.setAuthority(s) != nil {
		s.Challenges = ""
		i.Skip("the certificate of %s is not renewed automatically; to see why: iwx-site edit %[1]s --tls auto", s.Domain)
	}
	return r, nil
}

// setImportedUser puts the settings of an account's user into the request for its first site.
func (p *Plan) setImportedUser(i *Import, r *Request) (err error) {
	s := &r.Site
	r.User = cmp.Or(i.As, i.User)
	if wrong := site.CheckUser(r.User); wrong != nil && i.As != "" {
		return wrong
	} else if wrong != nil {
		if err = p.readUsers(); err == nil {
			r.User, err = p.userFor(s.Domain)
		}
		if i.User != "" {
			i.Skip("the user is named %s: %s", r.User, fault.Message(wrong))
		}
	}
	s.Keys, s.Password, s.UserSettings, s.Origin = i.Keys, i.Password, i.UserSettings, i.origin()
	s.Quota = 0 // It is set below, if this storage can enforce it.
	if !i.Trusted {
		p.capLimits(i, s)
	}
	if i.Shell {
		s.Shell = loginShell
	}
	if _, free := os.Lstat(filepath.Join("/", p.editor.Root, i.OldHome)); free != nil && site.IsOldHome(i.OldHome, r.User) && filepath.Dir(i.OldHome) != p.editor.Config.Homes() {
		s.OldHome = i.OldHome
	} else if i.OldHome != "" {
		i.Skip("paths that begin with %s do not lead to the new home; change them in the account's files, databases and crontab", i.OldHome)
	}
	switch {
	case i.Quota == 0:
	case !p.editor.Config.Storage.HasQuotas() || account.CheckQuotas(filepath.Join("/", p.editor.Root, sites.Share(p.editor.Server))) != nil:
		i.Skip("the quota of %s is not set, because the storage here does not enforce quotas; see iwx-site-files(7)", human.Size(i.Quota))
	case i.Bytes > i.Quota:
		i.Skip("the quota of %s is not set, because the files already take %s; set another: iwx-site edit %s --quota SIZE", human.Size(i.Quota), human.Size(i.Bytes), s.Domain)
	default:
		s.Quota = i.Quota
	}
	i.addDatabases(s)
	return err
}

// capLimits keeps an archive from lifting the limits that the cluster has for all users.
func (p *Plan) capLimits(i *Import, s *site.Site) {
	capped := func(flag string, value, most int64) int64 {
		if value == site.Unlimited || most > 0 && value > most {
			i.Skip("the archive's %s limit is above the cluster's default, so the default applies; to change it: iwx-site edit %s --%[1]s", flag, s.Domain)
			return 0
		}
		return value
	}
	l, most := s.Limits, render.Limits(p.editor.Server, &site.Site{})
	s.Limits = site.Limits{
		Memory: capped("memory", l.Memory, most.Memory), CPU: capped("cpu", l.CPU, most.CPU),
		Tasks: capped("tasks", l.Tasks, most.Tasks), Connections: capped("database-connections", l.Connections, most.Connections),
	}
	s.MailHourly = int(capped("mail-hourly", int64(s.MailHourly), int64(p.editor.Config.Mail.SiteHourly)))
	s.QueryTimeout = int(capped("query-timeout", int64(s.QueryTimeout), int64(p.editor.Config.Site.QueryTimeout.Seconds())))
}

// UserForCopy returns the name of the user for the copy of a site: name, or if that is "" one that is derived from
// the domain. It fails if the domain or the name is taken, so that nothing is copied in vain.
func UserForCopy(ctx context.Context, server *local.Server, original *site.Site, domain, name string) (string, error) {
	editor, err := sites.Look(ctx, server)
	if err != nil {
		return "", err
	}
	r := Request{Domain: domain, CopyOf: original.User, Settings: Settings{User: name, Template: "default"}}
	r.Parse(ctx, server.Caller)
	ch, err := NewSites(ctx, editor, []Request{r})
	if err != nil {
		return "", err
	}
	return ch.Specs[0].User, nil
}

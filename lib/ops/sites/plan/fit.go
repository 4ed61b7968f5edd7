package plan

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"

	"iwx/lib/mail"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// This file adapts descriptions to this cluster, before package reconcile compares them with an account.

// UserFor returns the name for the user of a new account from an archive. given is "" for the one in the archive.
func (p *Plan) UserFor(a *archive.Account, given string) (name string, err error) {
	name = cmp.Or(given, a.User)
	wrong := site.CheckUser(name)
	if wrong == nil || given != "" {
		return name, wrong
	}
	if err = p.readUsers(); err == nil {
		name, err = p.userFor(a.Sites[0].Domain)
		a.Skip("the user is named %s: %s", name, fault.Message(wrong))
	}
	return name, err
}

// A fitting changes a description, and notes what that loses.
type fitting struct {
	*Plan
	want    *archive.Account
	trusted bool // the description is this cluster's own, so it may have settings that reach beyond the account
	exists  bool // the part exists already, and keeps its settings anyway
}

func (f *fitting) skip(format string, args ...any) {
	if !f.exists {
		f.want.Skip(format, args...)
	}
}

// Fit removes what this cluster cannot or must not take over from the description of an import or a clone, and notes
// that in its Skipped. size is that of the files.
func (p *Plan) Fit(r reconcile.Request, size int64) error {
	a := r.Want
	f := fitting{p, a, r.Op == reconcile.Clone, len(r.Have.Sites) > 0}
	if f.user(size); !f.trusted {
		f.limits()
	}
	for i := range a.Sites {
		s := &a.Sites[i]
		s.Closed, f.exists = slices.Concat(s.Closed, r.Private[s.Domain]), slices.Contains(r.Have.SiteNames(), s.Domain)
		if err := f.site(s, cmp.Or(r.Have.Site(s.Domain), s)); err != nil {
			return fault.Errorf("site %s: %w", s.Domain, err)
		}
		s.PHPSettings = lists.Filter(s.PHPSettings, func(setting string) bool {
			err := p.checkPHPSetting(s.PHP, setting)
			if err != nil {
				f.skip("a PHP setting of %s is left out: %s", s.Domain, fault.Message(err))
			}
			return err == nil
		})
	}
	present := lists.Set(lists.Map(r.Have.Addresses, func(a mail.Address) string { return a.Name }))
	most := cmp.Or(max(p.editor.Config.Mail.AccountHourly, 0), mailserver.DefaultHourly)
	for i, address := range a.Addresses {
		if f.exists = present[address.Name]; address.Hourly < 0 || address.Hourly > most {
			f.skip("%s gets the cluster's hourly limit instead of a higher one; to change it: iwx-mail edit %[1]s --hourly", address.Name)
			a.Addresses[i].Hourly = 0
		}
	}
	if p.editor.Config.DNS.Provider == "none" {
		for _, zone := range a.Zones {
			a.Skip("the DNS records of %s are left out, because this cluster serves no zones", zone.Name)
		}
		a.Zones = nil
	}
	return nil
}

func (f *fitting) user(size int64) {
	a, config := f.want, f.editor.Config
	_, free := os.Lstat(filepath.Join("/", f.editor.Root, a.OldHome))
	if a.OldHome != "" && (free == nil || !site.IsOldHome(a.OldHome, a.User) || filepath.Dir(a.OldHome) == config.Homes()) {
		f.skip("paths that begin with %s do not lead to the new home; change them in the account's files, databases and crontab", a.OldHome)
		a.OldHome = ""
	}
	switch {
	case a.Quota == 0:
	case !config.Storage.HasQuotas() || account.CheckQuotas(filepath.Join("/", f.editor.Root, sites.Share(f.editor.Server))) != nil:
		f.skip("the quota of %s is not set, because the storage here does not enforce quotas; see iwx-site-files(7)", human.Size(a.Quota))
		a.Quota = 0
	case size > a.Quota:
		f.skip("the quota of %s is not set, because the files already take %s; set another: iwx-site edit %s --quota SIZE", human.Size(a.Quota), human.Size(size), a.Sites[0].Domain)
		a.Quota = 0
	}
}

// limits keeps an archive from lifting the limits that the cluster has for all users.
func (f *fitting) limits() {
	a := f.want
	capped := func(flag string, value, most int64) int64 {
		if value == site.Unlimited || most > 0 && value > most {
			f.skip("the archive's %s limit is above the cluster's default, so the default applies; to change it: iwx-site edit %s --%[1]s", flag, a.Sites[0].Domain)
			return 0
		}
		return value
	}
	l, most := a.Limits, render.Limits(f.editor.Server, &site.Site{})
	a.Limits = site.Limits{
		Memory: capped("memory", l.Memory, most.Memory), CPU: capped("cpu", l.CPU, most.CPU),
		Tasks: capped("tasks", l.Tasks, most.Tasks), Connections: capped("database-connections", l.Connections, most.Connections),
	}
	a.MailHourly = int(capped("mail-hourly", int64(a.MailHourly), int64(f.editor.Config.Mail.SiteHourly)))
	a.QueryTimeout = int(capped("query-timeout", int64(a.QueryTimeout), int64(f.editor.Config.Site.QueryTimeout.Seconds())))
}

// site fits one site. here has the names that it will have in this cluster.
func (f *fitting) site(described, here *archive.Site) error {
	s := &site.Site{Domain: described.Domain, Aliases: here.Aliases, Settings: described.Settings}
	if s.Htaccess == site.FullHtaccess && !f.trusted {
		s.Htaccess = site.OwnHtaccess
		f.skip("%s gets --htaccess own instead of full, which would let it read other sites", s.Domain)
	}
	if s.UsesVarnish() && !unit.HasVarnish() {
		f.skip("%s gets no page cache, login limit or shield, since Varnish is not installed here; see iwx-cache(7)", s.Domain)
		s.Cache, s.LoginLimit, s.Shield = 0, 0, false
	}
	if s.Proxy != "" && !f.trusted {
		f.skip("%s is not forwarded to its application, since that address may be another one here; to forward it: iwx-site edit %[1]s --proxy %s", s.Domain, s.Proxy)
		s.Proxy, s.Closed = "", append(s.Closed, "^/") // Its files were not public.
	}
	if s.Template = cmp.Or(s.Template, "default"); f.editor.Web != nil {
		if _, err := vhost.FindTemplate(f.editor.Root, s.Template, f.editor.Web.Syntax); err != nil {
			f.skip("%s gets the default template, since there is none named %s here", s.Domain, s.Template)
			s.Template = "default"
		}
	}
	if _, err := phpfpm.Named(f.editor.Root, s.PHP); s.PHP == "yes" || s.PHP != "" && err != nil {
		if err := f.setPHP(s, newestPHP); err != nil && !f.exists {
			return err
		}
		if described.PHP != "yes" {
			f.skip("%s runs PHP %s instead of %s, which is not installed", s.Domain, s.PHP, described.PHP)
		}
	}
	f.limitLogins(&s.Settings)
	if err := f.normalizeCertificate(described, s.Names()); err != nil {
		f.want.Skip("the certificate of %s is left out: %s; to get a new one: iwx-site edit %[1]s --tls auto", s.Domain, fault.Message(err))
	}
	if described.AutoTLS && f.setAuthority(s) != nil {
		f.skip("the certificate of %s is not renewed automatically; to see why: iwx-site edit %[1]s --tls auto", s.Domain)
		described.AutoTLS = false
	}
	described.Settings = s.Settings
	return nil
}

// normalizeCertificate rewrites a site's certificate as the cluster stores it, or removes it if it cannot be used.
func (p *Plan) normalizeCertificate(s *archive.Site, names []string) error {
	pem := []byte(s.Certificate)
	if s.Certificate = ""; len(pem) == 0 {
		return nil
	}
	pair, err := site.ParsePair(pem, pem, names, p.editor.Now())
	if err == nil {
		s.Certificate = string(pair.PEM)
	}
	return err
}

// Defaults returns a function that gives the new sites in a file what iwx-site add would, for the fields that were
// not given.
func (p *Plan) Defaults(have *archive.Account) func(s *archive.Site, given map[string]any) {
	roots := lists.Map(have.Sites, func(s archive.Site) string { return s.Root() })
	return func(s *archive.Site, given map[string]any) {
		if given["docroot"] == nil && len(roots) > 0 {
			s.Docroot = freeRoot(s.Domain, roots)
		}
		if given["htaccess"] == nil {
			p.defaultHtaccess(&s.Settings)
		}
		if s.Template = cmp.Or(s.Template, "default"); given["login_limit"] == nil {
			p.limitLogins(&s.Settings)
		}
		roots = append(roots, s.Root())
	}
}

// Resolve is Fit for the administrator's own description. It fails instead of leaving anything out.
func (p *Plan) Resolve(want, have *archive.Account) (err error) {
	for i := range want.Sites {
		described := &want.Sites[i]
		s, had := &site.Site{Domain: described.Domain, Settings: described.Settings}, cmp.Or(have.Site(described.Domain), &archive.Site{})
		if s.Template = cmp.Or(s.Template, "default"); s.PHP == "yes" {
			err = p.setPHP(s, cmp.Or(had.PHP, newestPHP))
		}
		if err == nil && !slices.Equal(s.PHPSettings, had.PHPSettings) {
			s.PHPSettings = nil
			if err = s.SetPHP(described.PHPSettings); err == nil {
				err = p.checkPHPSettings(s, described.PHPSettings)
			}
		}
		if err == nil && described.Certificate != had.Certificate {
			err = fault.Wrap(p.normalizeCertificate(described, s.Names()), "certificate")
		}
		if described.Settings = s.Settings; err != nil {
			return fault.Errorf("sites[%s]: %w", s.Domain, err)
		}
	}
	return nil
}

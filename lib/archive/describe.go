package archive

import (
	"fmt"
	"slices"

	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// Describe returns the description of a user's sites, the oldest first, with their databases. It lacks what sites do
// not store: certificates, derived passwords, zones and mail. It shares memory with the sites.
func Describe(user string, sites []*site.Site) *Account {
	a := &Account{Version: Version, User: user}
	if len(sites) == 0 {
		return a
	}
	s := sites[0]
	a.OldHome, a.Shell, a.Password, a.Keys = s.OldHome, s.HasShell(), s.Password, s.Keys
	a.UserSettings, a.NoLocalhost = s.UserSettings, !s.Localhost
	sites = slices.SortedStableFunc(slices.Values(sites), func(a, b *site.Site) int { return a.CreatedAt.Compare(b.CreatedAt) })
	for _, s := range sites {
		a.Sites = append(a.Sites, Site{
			Domain: s.Domain, Aliases: s.Aliases, Settings: s.OwnSettings(), Database: s.Database, AutoTLS: s.Challenges != "", Created: s.CreatedAt,
		})
	}
	for _, d := range site.AllDatabases(sites) {
		a.Databases = append(a.Databases, site.Database{Name: d.Name, Password: d.Password})
	}
	shared := s.Account // It may still list privileges on the database of a deleted site.
	shared.KeepGrants(lists.Map(a.Databases, func(d site.Database) string { return d.Name }))
	a.DatabaseUsers = shared.DatabaseUsers
	return a
}

// Configure is the inverse of Describe for one of the described sites. It does not change the certificate.
func (a *Account) Configure(s *site.Site) {
	if s.Shell == "" || s.HasShell() != a.Shell {
		if s.Shell = site.NoShell; a.Shell {
			s.Shell = site.LoginShell
		}
	}
	if len(s.Keys)+len(a.Keys) > 0 {
		s.Keys = append([]string{}, a.Keys...) // A user who once had a key keeps an empty list.
	}
	s.OldHome, s.Password, s.UserSettings, s.DatabaseUsers, s.Databases = a.OldHome, a.Password, a.UserSettings, a.DatabaseUsers, nil
	s.Localhost = !a.NoLocalhost
	ofSites := lists.Set(lists.Map(a.Sites, func(s Site) string { return s.Database }))
	for _, d := range a.Databases {
		if !ofSites[d.Name] {
			s.Databases = append(s.Databases, site.Database{Name: d.Name, Password: d.Password})
		}
	}
	described := a.Site(s.Domain)
	s.Aliases = described.Aliases
	s.SetSettings(described.Settings)
	if s.Database != described.Database {
		if s.Database, s.DatabasePassword = described.Database, ""; s.Database != "" {
			s.DatabasePassword = a.Database(s.Database).Password
		}
	}
}

// Site returns the site with a domain, or nil.
func (a *Account) Site(domain string) *Site {
	return lists.Find(a.Sites, func(s Site) bool { return s.Domain == domain })
}

// SiteWith returns the site that a database belongs to, or nil if it belongs to the account as a whole.
func (a *Account) SiteWith(database string) *Site {
	return lists.Find(a.Sites, func(s Site) bool { return s.Database == database })
}

// Database returns the database with a name, or nil.
func (a *Account) Database(name string) *site.Database {
	return lists.Find(a.Databases, func(d site.Database) bool { return d.Name == name })
}

// Names returns the domain and its aliases.
func (s Site) Names() []string { return append([]string{s.Domain}, s.Aliases...) }

// SiteNames returns the domains and aliases of all sites.
func (a *Account) SiteNames() []string { return slices.Concat(lists.Map(a.Sites, Site.Names)...) }

// CoveredBySites returns a function that reports whether a domain is the name of a site, or lies below one.
func (a *Account) CoveredBySites() func(domain string) bool {
	return names(lists.Set(a.SiteNames())).covers
}

// Domains returns the names of the zones and the mail domains.
func (a *Account) Domains() []string {
	return append(lists.Map(a.Zones, func(z dns.Zone) string { return z.Name }), lists.Map(a.MailDomains, func(d MailDomain) string { return d.Name })...)
}

// Skip notes something that is not carried over.
func (a *Account) Skip(format string, args ...any) {
	a.Skipped = append(a.Skipped, fmt.Sprintf(format, args...))
}

// KeepDomains removes the zones and the mail of all other domains.
func (a *Account) KeepDomains(keep func(domain string) bool) {
	a.Zones = lists.Filter(a.Zones, func(z dns.Zone) bool { return keep(z.Name) })
	a.MailDomains = lists.Filter(a.MailDomains, func(d MailDomain) bool { return keep(d.Name) })
	a.Addresses = lists.Filter(a.Addresses, func(address mail.Address) bool { return keep(mail.Domain(address.Name)) })
}

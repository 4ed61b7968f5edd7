package reconcile

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/dns"
	"iwx/lib/inventory"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// This file adds to the inventory the rules that depend on more than one field.

// prepare replaces Want with a copy that has only what the operation accepts, and calls each site by its present name.
func (p *Plan) prepare() {
	want := *p.Want
	if p.Want = &want; p.Op == Import {
		inventory.Strip(inventory.Export, &want)
	}
	described := want.Sites
	want.Sites = nil
	for _, s := range described {
		now := lists.Find(p.Have.Sites, func(now archive.Site) bool {
			return p.Op == Rollback && now.Created.Equal(s.Created) || p.Op == Import && slices.Contains(now.Aliases, s.Domain)
		})
		if now != nil {
			s.Domain = now.Domain
		}
		if want.Site(s.Domain) == nil {
			want.Sites = append(want.Sites, s)
		}
	}

	// A password that would need quoting is kept as a hash, like one that the customer has chosen.
	want.Databases = slices.Clone(want.Databases)
	for i, d := range want.Databases {
		if d.Password == "" || site.IsDatabasePassword(d.Password) {
			continue
		}
		isLogin := func(u site.DatabaseUser) bool { return u.Name == d.Name }
		hash := site.HashDatabasePassword(d.Password)
		login := &site.DatabaseUser{Name: d.Name, Hash: hash}
		if p.Op == Apply && p.Have.Database(d.Name) != nil { // It keeps its password, and another one is listed as a difference.
			login = lists.Find(p.Have.DatabaseUsers, isLogin)
		}
		if login != nil && login.Hash == hash {
			want.Databases[i].Password = ""
		}
		if login != nil && !slices.ContainsFunc(want.DatabaseUsers, isLogin) {
			want.DatabaseUsers = append(slices.Clip(want.DatabaseUsers), *login)
		}
	}
}

// creates reports whether the operation creates a missing part in the list f.
func (p *Plan) creates(f archive.Field, part any, outerIsNew bool) bool {
	switch part := part.(type) {
	case site.Database:
		return p.createsDatabase(part.Name)
	case site.DatabaseUser: // A rollback only brings one back with its database: it may have been deleted for a leak.
		return p.Op != Rollback || p.createsDatabase(part.Name) || slices.ContainsFunc(slices.Collect(maps.Keys(part.Grants)), p.createsDatabase)
	case site.Program: // A refresh does not bring back what the administrator has deleted since.
		return outerIsNew || p.Op != Import
	case dns.Set:
		return outerIsNew || p.Op == Apply
	case mail.Address:
		if domain := part.AliasedDomain(); p.Op == Import && domain != "" {
			return p.hasMailDomain(domain)
		}
	}
	return p.Op != Rollback || inventory.Carries(inventory.Rollback, f.ID)
}

func (p *Plan) createsDatabase(name string) bool {
	if p.Have.Database(name) != nil || p.Want.Database(name) == nil || p.spares(Database, name) {
		return false
	}
	if then := p.Want.SiteWith(name); p.Op == Rollback && then != nil { // The database of a deleted site returns with that site.
		now := p.Have.Site(then.Domain)
		return now != nil && now.Database == ""
	}
	return true
}

func (p *Plan) deletesDatabase(name string) bool {
	return p.Op == Apply && p.Delete && p.Have.Database(name) != nil && p.Want.Database(name) == nil && !p.spares(Database, name)
}

func (p *Plan) hasMailDomain(name string) bool {
	return slices.ContainsFunc(p.After.MailDomains, func(d archive.MailDomain) bool { return d.Name == name })
}

// ignores reports whether a difference in an existing part means nothing.
func (p *Plan) ignores(f archive.Field, is, wanted reflect.Value) bool {
	switch f.ID {
	case "site.Database.Password", "archive.MailDomain.Key", "archive.Site.Certificate": // These need not be given.
		return wanted.IsZero() && (p.Op != Apply || f.Key != "certificate")
	case "dns.Set.Data": // The first import has added this cluster's records for mail.
		return p.Op == Import && !slices.ContainsFunc(wanted.Interface().([]string), func(data string) bool {
			return !slices.Contains(is.Interface().([]string), data) && !strings.HasPrefix(data, `"v=spf1`)
		})
	}
	return f.IsInternal() || f.Key == "user" || p.Op == Clone && !inventory.Carries(inventory.Clone, f.ID) && archive.IsEmpty(wanted)
}

// resolve returns the value that a field of a part gets, given that it differs from the one in want.
func (p *Plan) resolve(f archive.Field, part, want reflect.Value, isNew bool) reflect.Value {
	is, wanted := part.FieldByIndex(f.Index), want.FieldByIndex(f.Index)
	takes := isNew || p.Op == Apply || p.Op == Rollback && inventory.Carries(inventory.Rollback, f.ID)
	switch f.ID {
	case "archive.Site.Database": // A database never moves between sites, since the names of its files depend on that.
		if !is.IsZero() && !p.deletesDatabase(is.String()) {
			return is
		}
		is, takes = reflect.ValueOf(""), p.createsDatabase(wanted.String()) && (isNew || p.Op != Import)
	case "site.Database.Password", "archive.MailDomain.Key": // Applications and DNS records depend on these.
		takes = isNew
	case "site.DatabaseUser.Hash", "site.DatabaseUser.SHA2": // An archive's files come with its passwords.
		takes = takes || p.Op == Import
	case "site.DatabaseUser.Grants":
		return reflect.ValueOf(p.grants(is.Interface().(map[string]string), wanted.Interface().(map[string]string)))
	case "archive.Site.Certificate":
		if p.Op == Import || p.Op == Apply && want.Interface().(archive.Site).AutoTLS {
			takes = is.IsZero() || expiresLater(wanted.String(), is.String())
		}
	case "site.Settings.Docroot": // A copy gets the original's files, and so their layout.
		takes = takes || p.Op == Clone
	case "site.Settings.Suspended": // Those files may lead to the original's data.
		takes = takes || p.Op == Clone && wanted.Bool()
	case "site.Settings.Closed":
		s := part.Interface().(archive.Site)
		for _, name := range s.Names() {
			s.Closed = slices.Concat(s.Closed, lists.Filter(p.Private[name], func(pattern string) bool { return !slices.Contains(s.Closed, pattern) }))
		}
		is = reflect.ValueOf(s.Closed)
		if p.Op == Apply && !isNew { // The patterns for an inner site follow that site.
			described := wanted.Interface().([]string)
			missing := func(pattern string) bool {
				return site.IsNestedPattern(pattern) && !slices.Contains(described, pattern)
			}
			wanted = reflect.ValueOf(slices.Concat(described, lists.Filter(s.Closed, missing)))
		}
	case "archive.Account.MailGrants": // Only the administrator's own file names a grant.
		takes = p.Op == Apply
	case "mail.Address.SendAs": // Another domain may be, or may have become, somebody else's.
		if p.Op != Apply {
			wanted = reflect.ValueOf(lists.Filter(wanted.Interface().([]string), func(a string) bool { return p.hasMailDomain(mail.Domain(a)) }))
		}
	}
	if takes {
		return wanted
	}
	return is
}

// grants returns the privileges of a database user: the wanted ones on the databases that the operation brings, and
// the present ones on the others.
func (p *Plan) grants(present, wanted map[string]string) map[string]string {
	if p.Op == Apply {
		return wanted
	}
	result := map[string]string{}
	for _, d := range p.After.Databases {
		from := present
		if p.createsDatabase(d.Name) || p.Op == Import && p.Want.Database(d.Name) != nil {
			from = wanted
		}
		if from[d.Name] != "" {
			result[d.Name] = from[d.Name]
		}
	}
	return result
}

func expiresLater(pem, than string) bool {
	a, errA := site.Expires([]byte(pem))
	b, errB := site.Expires([]byte(than))
	return errA == nil && errB == nil && a.After(b)
}

// checkOrphans fails if a file takes away something that one of the remaining parts depends on.
func (p *Plan) checkOrphans() error {
	if p.Op != Apply || len(p.Steps) == 0 {
		return nil
	}
	var wrong fault.List
	refuse := func(format string, args ...any) { wrong.Add(fault.New(fault.Usage, format, args...)) }
	if len(p.After.Sites) == 0 && len(p.Have.Sites)+len(p.Names(Change, User))+len(p.Names(Create, Database, DatabaseUser)) > 0 {
		return fault.Hint(fault.New(fault.Usage, "sites: an account needs a site"), "to delete it: iwx-account delete %s", p.Have.User)
	}
	for _, s := range p.Want.Sites {
		if s.Database != "" && p.After.Database(s.Database) == nil {
			refuse("sites[%s].database: %.100q is not in the account's list of databases", s.Domain, s.Database)
		}
	}
	for _, u := range p.After.DatabaseUsers {
		for _, name := range slices.Sorted(maps.Keys(u.Grants)) {
			if p.After.Database(name) == nil {
				refuse("database_users[%s].grants: %.100q is not in the account's list of databases", u.Name, name)
			}
		}
	}
	for _, a := range p.After.Addresses {
		if !p.hasMailDomain(mail.Domain(a.Name)) {
			refuse("addresses[%s].name: %s is not in the account's list of mail_domains", a.Name, mail.Domain(a.Name))
		}
	}
	for _, domain := range p.Names(Delete, Site) {
		s := p.Have.Site(domain)
		if p.After.Database(s.Database) != nil && !p.spares(Database, s.Database) {
			refuse("databases: %s would be dropped with site %s; list the databases without it, or keep the site", s.Database, domain)
		}
	}
	for _, z := range p.After.Zones {
		if !z.Imported && slices.Contains(p.Have.SiteNames(), z.Name) && !slices.Contains(p.After.SiteNames(), z.Name) {
			refuse("zones[%s]: its records would be lost, since no site keeps that name; delete the zone too, or set alone = true", z.Name)
		}
	}
	return wrong.Join()
}

package state

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"iwx/lib/dns"
	"iwx/lib/inventory"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// This file carries out what the inventory says about holdings when sites give up names, take them, or return.

// domainRows has the SQL for a table whose rows belong to domains.
type domainRows struct {
	domain string // the domain of a row
	needed string // whether the rows of the domain ?1 are still in use without its account; "" for never
}

func domainTable(name string) domainRows {
	const (
		served = `EXISTS (SELECT 1 FROM site_name WHERE (name = ?1 OR name GLOB '*.' || ?1) AND domain NOT IN (` + deletedSites + `))`
		zoned  = `?1 IN (SELECT name FROM zone WHERE json_extract(zone, '$.alone')) OR ?1 IN (SELECT zone FROM adopted_zone)`
	)
	return map[string]domainRows{
		"mail_domain":  {domain: "name"},
		"mail_address": {domain: "substr(name, instr(name, '@') + 1)"},
		"zone":         {domain: "name", needed: served},
		"zone_key":     {domain: "zone", needed: zoned},
		"dns_provider": {domain: "zone", needed: served},
	}[name]
}

// carriedColumns returns the columns of a table that cannot be found out again.
func carriedColumns(table string) []string {
	return strings.Fields(lists.Find(contents[:], func(c content) bool { return c.table == table }).carried)
}

// A handover follows the holdings through one change of sites.
type handover struct {
	*tx
	change *SiteChange

	names  map[string]string // the users of the names that the change's sites had before it
	before []Holding         // those of the accounts that may lose names
	sites  map[string]string // for each of these accounts, the value of former_part.sites
}

// beginHandover notes who owns what before a change. It reads little unless the change gives up a name.
func (t *tx) beginHandover(c *SiteChange) (h *handover, err error) {
	h = &handover{tx: t, change: c}
	for _, name := range c.KeptZones { // These become holdings now, so that they get an owner.
		if err := t.exec(keepZone, name); err != nil {
			return nil, err
		}
	}
	domains, staying := slices.Clone(c.Ended), map[string]string{}
	for i := range c.Specs {
		domains = append(domains, c.Specs[i].Domain)
		for _, name := range c.Specs[i].Names() {
			staying[name] = c.Specs[i].User
		}
	}
	h.names, err = pairs[string, string](t, `SELECT name, user FROM site_name JOIN site USING (domain)
		WHERE domain IN (SELECT value FROM json_each(?))`, jsonText{domains})
	losing := slices.Clone(c.DeletedAccounts)
	for name, user := range h.names {
		if staying[name] != user {
			losing = append(losing, user)
		}
	}
	if err != nil || len(losing) == 0 {
		return h, err
	}
	h.sites, err = pairs[string, string](t, `SELECT value, (SELECT json_group_array(created) FROM (
			SELECT json_extract(spec, '$.created_at') AS created FROM site WHERE user = value
			UNION ALL SELECT json_extract(site, '$.created_at') FROM former_site
			WHERE user = value AND NOT EXISTS (SELECT 1 FROM site WHERE user = value))) FROM json_each(?)`, jsonText{losing})
	if err == nil {
		h.before, err = t.holdings()
	}
	h.before = lists.Filter(h.before, func(held Holding) bool {
		return h.sites[held.User] != "" && cmp.Or(c.Assigned[held.Domain], held.User) == held.User
	})
	return h, err
}

// finish moves the holdings, once the sites are as the change wants them.
func (h *handover) finish() error {
	c := h.change
	c.SetAside, c.Returned, c.Withheld = nil, nil, nil
	if err := h.release(); err != nil {
		return err
	}
	for domain, user := range c.Assigned {
		if err := h.assign(domain, user); err != nil {
			return err
		}
	}
	for i := range c.Specs {
		s := &c.Specs[i].Site
		if taken := lists.Filter(s.Names(), func(name string) bool { return h.names[name] != s.User }); taken != nil {
			if err := h.take(s, taken); err != nil {
				return err
			}
			if err := h.rejoinZones(s.User, taken); err != nil {
				return err
			}
		}
	}
	if len(h.before)+len(c.Assigned)+len(c.DeletedZones) == 0 {
		return nil
	}
	return h.pruneOwners()
}

// release sets aside what ends with a name or an account, and records the owner of what outlives its site.
func (h *handover) release() error {
	if h.before == nil {
		return nil
	}
	owners, err := h.owners()
	for _, held := range h.before {
		now := owners.Of(held.Domain)
		orphaned := now.User != held.User || now.Site == ""
		// A provider's zone below a site may be where other customers delegate their ACME challenges.
		named := h.names[held.Domain] != "" || held.Site == ""
		if err == nil && now.User != held.User && (named || !held.Part.In(inventory.Release)) {
			err = h.assign(held.Domain, held.User)
		}
		deleted := slices.Contains(h.change.DeletedAccounts, held.User) && held.Part.In(inventory.Delete)
		if err == nil && (deleted || orphaned && named && held.Part.In(inventory.Release)) {
			err = h.setAside(held, owners)
		}
	}
	return err
}

// setAside moves the rows of a holding to former_part, unless others depend on them.
func (h *handover) setAside(held Holding, owners Owners) error {
	if held.Part.Name == inventory.Zone {
		dependents, err := all(h.tx, column[string], zoneDependents, held.Domain)
		if err != nil || slices.ContainsFunc(dependents, func(name string) bool { return owners.Of(name).User != held.User }) ||
			slices.ContainsFunc(h.change.NameServers, func(name string) bool { return dns.Within(name, held.Domain) }) {
			return err
		}
	}
	var needed bool
	query := `SELECT ` + cmp.Or(domainTable(held.Part.Tables[0]).needed, "?1 IS NULL")
	if err := h.row(query, []any{held.Domain}, []any{&needed}); err != nil || needed {
		return err
	}
	for _, table := range held.Part.Tables {
		rows := ` FROM ` + table + ` WHERE ` + domainTable(table).domain + ` = ?1`
		object := lists.Join(carriedColumns(table), ", ", func(name string) string { return "'" + name + "', " + name })
		if err := h.exec(`INSERT OR REPLACE INTO former_part SELECT ?2, ?1, ?3, ?4, json_group_array(json_object(`+object+`))`+rows,
			held.Domain, held.User, table, h.sites[held.User]); err != nil {
			return err
		}
		if err := h.exec(`DELETE`+rows, held.Domain); err != nil {
			return err
		}
	}
	if h.change.SetAside = append(h.change.SetAside, held); held.Part.Name != inventory.Mail {
		return nil
	}
	if err := h.revokeSendAs(func(address string) bool { return mail.Domain(address) == held.Domain }); err != nil {
		return err
	}
	return h.exec(touchMail)
}

// take deals with the names that a site has just got. What its account once had there returns, and what another account
// still has there is reported.
func (h *handover) take(s *site.Site, names []string) error {
	foreign, err := all(h.tx, column[string], `SELECT name FROM domain_owner WHERE name IN (SELECT value FROM json_each(?)) AND user <> ?`,
		jsonText{names}, s.User)
	if foreign != nil {
		var list []Holding
		list, err = h.holdings()
		h.change.Withheld = append(h.change.Withheld, lists.Filter(list, func(held Holding) bool { return slices.Contains(foreign, held.Domain) })...)
	}
	if err != nil {
		return err
	}
	former, err := groups(h.tx, `SELECT source, domain FROM former_part WHERE user = ?1 AND EXISTS
		(SELECT 1 FROM site WHERE user = ?1 AND instr(sites, json_extract(spec, '$.created_at')))`, s.User)
	if len(former) == 0 {
		return err
	}
	owners, err := h.owners()
	for _, part := range domainParts() {
		for _, domain := range former[part.Tables[0]] {
			user := owners.Of(domain).User
			revived := h.change.Revived[s.Domain] && (user == s.User || user == "")
			if revived && user == "" && part.In(inventory.Release) { // It would be in force for whoever adds the domain next.
				revived = slices.ContainsFunc(h.change.Returned, func(held Holding) bool { return held.Domain == domain })
			}
			if err == nil && (revived || user == s.User && slices.Contains(names, domain)) {
				err = h.putBack(Holding{part, domain, Owner{User: s.User}}, user == "")
			}
		}
	}
	return err
}

// putBack undoes setAside, unless the domain has that part again by now.
func (h *handover) putBack(held Holding, record bool) error {
	const former = ` WHERE user = ? AND domain = ? AND source = ?`
	for i, table := range held.Part.Tables {
		columns := carriedColumns(table)
		values := lists.Join(columns, ", ", func(name string) string { return "value ->> '" + name + "'" })
		added, err := h.changes(`INSERT OR IGNORE INTO `+table+` (`+strings.Join(columns, ", ")+`)
			SELECT `+values+` FROM former_part, json_each(content)`+former, held.User, held.Domain, table)
		if err == nil {
			err = h.exec(`DELETE FROM former_part`+former, held.User, held.Domain, table)
		}
		if err != nil || i == 0 && !added {
			return err
		}
	}
	if h.change.Returned = append(h.change.Returned, held); record {
		return h.assign(held.Domain, held.User)
	}
	return nil
}

// FormerMailDomains returns the mail domains that were deleted with the account of a site, and that nobody has added since.
func (s *Store) FormerMailDomains(ctx context.Context, domain string) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT p.domain FROM former_part p JOIN site USING (user)
		WHERE site.domain = ? AND source = 'mail_domain' AND instr(sites, json_extract(spec, '$.created_at'))
		AND p.domain NOT IN (SELECT name FROM mail_domain)`, domain)
}

// DeletedMailDomains returns the mail domains that were deleted with the account of a user, and that nobody has added
// since. Unlike FormerMailDomains, it needs no site.
func (s *Store) DeletedMailDomains(ctx context.Context, user string) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT domain FROM former_part WHERE user = ? AND source = 'mail_domain'
		AND domain NOT IN (SELECT name FROM mail_domain) ORDER BY domain`, user)
}

// UnreturnedDomains returns the domains whose mail was deleted with the account of a site, and has not come back with it.
func (s *Store) UnreturnedDomains(ctx context.Context, domain string) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT DISTINCT p.domain FROM former_part p JOIN site USING (user)
		WHERE site.domain = ? AND source IN ('mail_domain', 'forfeited') AND instr(sites, json_extract(spec, '$.created_at'))`, domain)
}

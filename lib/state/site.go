package state

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// SiteRow is a site as the manager keeps it.
type SiteRow struct {
	site.Spec
	Seq   uint64 // the last entry of the queue about it, 0 for none
	Purge bool   // if the site is being deleted (Spec.Deleted): its home goes too
}

// PresentSites returns the sites that are not being deleted. They point into rows.
func PresentSites(rows []SiteRow) (list []*site.Site) {
	for i := range rows {
		if !rows[i].Deleted {
			list = append(list, &rows[i].Site)
		}
	}
	return list
}

// Sites returns the sites, by domain, with those that are being deleted.
func (s *Store) Sites(ctx context.Context) ([]SiteRow, error) {
	return s.sites(ctx, ``)
}

// SitesWithHolds returns the sites whose jobs an import may still hold, by domain; see site.Site.HasHeldJobs. It spares the
// status from decoding all the others.
func (s *Store) SitesWithHolds(ctx context.Context) ([]SiteRow, error) {
	return s.sites(ctx, `WHERE instr(spec, 'crontab_held"') OR instr(spec, '"held_')`)
}

// ManagerOnlySites returns the sites that run only on the manager, by domain.
func (s *Store) ManagerOnlySites(ctx context.Context) ([]SiteRow, error) {
	return s.sites(ctx, `WHERE instr(spec, '"manager_only":true')`)
}

// DeletedSites returns the sites that are being deleted, by domain.
func (s *Store) DeletedSites(ctx context.Context) ([]SiteRow, error) {
	return s.sites(ctx, `WHERE domain IN (`+deletedSites+`)`)
}

// SitesWithOrigin returns the sites of the accounts that were imported or cloned, by domain.
func (s *Store) SitesWithOrigin(ctx context.Context) ([]SiteRow, error) {
	return s.sites(ctx, `WHERE instr(spec, '"origin":')`)
}

// SecureSites returns the sites that have a certificate, or for which an authority issues one, by domain.
func (s *Store) SecureSites(ctx context.Context) ([]SiteRow, error) {
	return s.sites(ctx, `WHERE domain IN (`+secureSites+`)`)
}

// Queries for the domains of some sites. Each condition is that of an index: a spec is long, and to look into
// thousands of them takes a while.
const (
	deletedSites = `SELECT domain FROM site WHERE json_extract(spec, '$.gone') IS NOT NULL`
	secureSites  = `SELECT domain FROM site WHERE json_extract(spec, '$.certificate') IS NOT NULL
		UNION ALL SELECT domain FROM site WHERE json_extract(spec, '$.challenges') IS NOT NULL`
)

// CountSites returns the number of sites, of those with HTTPS, and of those with a database.
func (s *Store) CountSites(ctx context.Context) (all, secure, databases int, err error) {
	err = s.getRow(ctx, `SELECT count(*), coalesce(sum(domain IN (`+secureSites+`)), 0), count(coalesce(json_extract(spec, '$.database'), json_extract(spec, '$.databases')))
		FROM site WHERE domain NOT IN (`+deletedSites+`)`, &all, &secure, &databases)
	return all, secure, databases, err
}

// CountPoolsWithout returns the number of sites whose PHP pool lacks a text.
func (s *Store) CountPoolsWithout(ctx context.Context, text string) (n int, err error) {
	return getOne[int](ctx, s, `SELECT count(*) FROM site WHERE instr(json_extract(spec, '$.pool'), ?) = 0 AND domain NOT IN (`+deletedSites+`)`, text)
}

// HasSites reports whether there are sites, also if they are being deleted, and whether one
// has a certificate.
func (s *Store) HasSites(ctx context.Context) (has, certificate bool, err error) {
	err = s.getRow(ctx, `SELECT EXISTS (SELECT 1 FROM site), EXISTS (SELECT 1 FROM certificate)`, &has, &certificate)
	return has, certificate, err
}

// LastSiteEntry returns the last entry of the queue about a site, 0 for none.
func (s *Store) LastSiteEntry(ctx context.Context) (seq uint64, err error) {
	return getOne[uint64](ctx, s, `SELECT coalesce(max(seq), 0) FROM site`)
}

// notGone is SQL for a site that is not being deleted.
const notGone = `(coalesce(json_extract(spec, '$.gone'), 0) = 0)`

// SiteNames returns the names of the sites that are not being deleted, sorted.
func (s *Store) SiteNames(ctx context.Context) ([]string, error) {
	return get(ctx, s, func(t *tx) ([]string, error) {
		return t.names(`site_name WHERE domain NOT IN (` + deletedSites + `)`)
	})
}

// names returns the column name of some rows, sorted; from is the SQL after FROM. Names have no NUL,
// so one row can have all of them: thousands of rows take three times as long.
func (t *tx) names(from string) ([]string, error) {
	var text string
	err := t.row(`SELECT coalesce(group_concat(name, char(0)), '') FROM `+from, nil, []any{&text})
	if err != nil || text == "" {
		return nil, err
	}
	names := strings.Split(text, "\x00")
	slices.Sort(names)
	return names, nil
}

// NamesHere is SiteOutlines with only Domain, Aliases, UID and Certificate, in no order. It takes a third of the time.
func (s *Store) NamesHere(ctx context.Context) ([]site.Spec, error) {
	text, err := getOne[string](ctx, s, namesHere)
	sites := make([]site.Spec, 0, strings.Count(text, "\x00")+2) // with room for a new one
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == 0 }) {
		number, rest, _ := strings.Cut(line, " ")
		certificate, rest, _ := strings.Cut(rest, " ")
		uid, _ := strconv.ParseUint(number, 10, 32) // SQLite has printed it.
		names := strings.FieldsFunc(rest, func(r rune) bool { return r == '[' || r == '"' || r == ',' || r == ']' })
		sites = append(sites, site.Spec{Site: site.Site{Domain: names[0], Aliases: names[1:], Certificate: certificate}})
		sites[len(sites)-1].UID = uint32(uid)
	}
	return sites, err
}

// namesHere returns a text for each site, with NULs between them, from an index alone: UID DIGEST example.org["www.example.org"].
const namesHere = `SELECT coalesce(group_concat(json_extract(spec, '$.uid') || ' ' || coalesce(json_extract(spec, '$.certificate'), '') || ' ' || domain || coalesce(json_extract(spec, '$.aliases'), ''), char(0)), '')
	FROM site_here INDEXED BY site_here_outline`

// DomainsOf is SiteDomains for some names. It leaves out those that no site has.
func (s *Store) DomainsOf(ctx context.Context, names []string) (map[string]string, error) {
	return getPairs[string, string](ctx, s, `SELECT name, domain FROM site_name WHERE name IN (SELECT value FROM json_each(?))`, jsonText{names})
}

// SiteDomains returns the domain of the site for each name, also of sites that are being deleted.
func (s *Store) SiteDomains(ctx context.Context) (map[string]string, error) {
	return getPairs[string, string](ctx, s, `SELECT name, domain FROM site_name`)
}

// SiteUsers returns the users of the sites and their ids, also of sites that are being deleted. The lists are in no
// common order: each is an index.
func (s *Store) SiteUsers(ctx context.Context) (users []string, uids []uint32, err error) {
	err = s.getRow(ctx, `SELECT (SELECT json_group_array(user) FROM site), (SELECT json_group_array(uid) FROM site)`, asJSON(&users), asJSON(&uids))
	return users, uids, err
}

// SiteOfUser returns a site whose user has the name or the id; nil if there is none.
func (s *Store) SiteOfUser(ctx context.Context, user string, uid uint32) (*SiteRow, error) {
	return first(s.sites(ctx, `WHERE user = ? OR uid = ?`, user, uid))
}

// SitesOfUser returns the sites of the user with this id, by domain, with those that are being deleted.
func (s *Store) SitesOfUser(ctx context.Context, uid uint32) ([]SiteRow, error) {
	return s.sites(ctx, `WHERE domain IN (SELECT domain FROM site WHERE uid = ?)`, uid)
}

// SitesOfUsers is Sites for the users with these names, or without any, for all.
func (s *Store) SitesOfUsers(ctx context.Context, users []string) ([]SiteRow, error) {
	if len(users) == 0 {
		return s.Sites(ctx)
	}
	return s.sites(ctx, `WHERE domain IN (SELECT domain FROM site WHERE user IN (SELECT value FROM json_each(?)))`, jsonText{users})
}

// CheckDatabaseFree fails if another user than uid has a database or a database user with this name.
func (s *Store) CheckDatabaseFree(ctx context.Context, name string, uid uint32) error {
	rows, err := s.sites(ctx, `WHERE uid <> ? AND instr(spec, json_quote(?))`, uid, name)
	for i := range rows {
		if slices.Contains(rows[i].DatabaseNames(), name) || rows[i].DatabaseUser(name) != nil {
			return fault.Hint(fault.New(fault.Failed, "the database or database user %s belongs to site %s of user %s", name, rows[i].Domain, rows[i].User),
				"choose another name, or for a new site another user with --user NAME; to see theirs: iwx-database list %s", rows[i].Domain)
		}
	}
	return err
}

// SiteNamed returns the site that answers to a name, its domain or an alias; nil
// if none does.
func (s *Store) SiteNamed(ctx context.Context, name string) (*SiteRow, error) {
	return first(s.sites(ctx, `WHERE domain IN (SELECT domain FROM site_name WHERE name = ?)`, name))
}

func (s *Store) sites(ctx context.Context, where string, args ...any) ([]SiteRow, error) {
	return getAll(ctx, s, func(row *SiteRow) []any { return []any{asSpec(&row.Spec), &row.Seq, &row.Purge} }, `SELECT spec, seq, purge FROM site `+where+` ORDER BY domain`, args...)
}

// asSpec is asJSON for a spec. There are thousands with long texts, and json.Unmarshal would read each of them twice.
func asSpec(s *site.Spec) into[string] {
	return func(text string) error { return s.UnmarshalJSON([]byte(text)) }
}

// LastUID returns the id that a site was given last, 0 if none ever was.
func (s *Store) LastUID(ctx context.Context) (uint32, error) {
	return getOne[uint32](ctx, s, `SELECT last FROM site_uid`)
}

// FormerUIDs returns the ids of sites that are gone. Files on the shares may still have
// them.
func (s *Store) FormerUIDs(ctx context.Context) (map[uint32]bool, error) {
	list, err := getAll(ctx, s, column[uint32], `SELECT uid FROM former_uid`)
	return lists.Set(list), err
}

// FreeUIDs forgets ids of sites that are gone: no file has them any more.
func (s *Store) FreeUIDs(ctx context.Context, uids []uint32) error {
	return s.set(ctx, `DELETE FROM former_uid WHERE uid IN (SELECT value FROM json_each(?))`, jsonText{uids})
}

// SiteChange is a change of sites by one run of iwx-site, made as a whole or not at all.
type SiteChange struct {
	Specs        []site.Spec       // new and changed; for those marked Deleted, the deletion begins
	WebServer    string            // that has them on the manager, as in site.Order
	Purge        bool              // of those: their homes go too
	LastUID      uint32            // the last id that a site got; 0 if it stays
	Certificates map[string][]byte // by digest, with their keys, those that are new
	Drafts       []Draft           // the entries for the nodes
	Ended        []string          // domains to remove: no server has them any more
	Revived      map[string]bool   // domains of deleted sites that return with their former settings

	Rest            *site.Intent      // what remains to be done afterwards; nil for nothing
	DeletedAccounts []string          // the users whose holdings go too
	Assigned        map[string]string // the users that own these domains from now on

	// ChangeSites reports here which holdings it has taken out of use or brought back, and which ones stay with
	// another account although a site has taken their domain.
	SetAside, Returned, Withheld []Holding

	MailGrants  map[string][]string // the domains that these users may send as from now on
	EndedGrants []MailGrant         // ChangeSites reports here which ones have ended with their account or their domain's owner

	// What changes in an account besides its sites.
	Zones            []dns.Zone
	MailDomains      []mail.HostedDomain
	ArrivingMail     []string       // the new MailDomains whose MX records lead elsewhere; see mail.Routing.Arriving
	Addresses        []mail.Address // new ones
	ChangedAddresses []mail.Address
	DeletedMail      []string // addresses and mail domains
	DeletedZones     []string
	KeptZones        []string // they outlive the sites that give up their names
	NameServers      []string // dns.nameservers, whose zones outlive their accounts too
}

// ChangesMail reports whether the change has anything for the mail servers.
func (c *SiteChange) ChangesMail() bool {
	return len(c.MailDomains)+len(c.Addresses)+len(c.ChangedAddresses)+len(c.DeletedMail)+len(c.MailGrants) > 0
}

// Spec returns the site with a domain, or nil if the change has none.
func (c *SiteChange) Spec(domain string) *site.Spec {
	return lists.Find(c.Specs, func(s site.Spec) bool { return s.Domain == domain })
}

// ChangeSites makes the change, queues its entries, and ends the intent. It returns the last entry. It
// also updates the manager's own SitesHere, and removes certificates that no site uses any more. If
// another site has one of the names, the error names that site.
func (s *Store) ChangeSites(ctx context.Context, c *SiteChange) (op queue.OpID, err error) {
	err = s.update(ctx, func(t *tx) (err error) {
		op, err = t.changeSites(c)
		return err
	})
	return op, err
}

func (t *tx) changeSites(c *SiteChange) (op queue.OpID, err error) {
	certificates, err := t.certificatesOf(c)
	if err != nil {
		return op, err
	}
	handover, err := t.beginHandover(c)
	if err != nil {
		return op, err
	}
	if c.Drafts != nil {
		if op, err = t.appendNew(c.Drafts); err != nil {
			return op, err
		}
		op.Seq += uint64(len(c.Drafts)) - 1
	}
	// Names are given up first, since another site of the change may take them. Those that stay are left alone,
	// because each change raises the revision of the zones.
	for i := range c.Specs {
		if err := t.exec(`DELETE FROM site_name WHERE domain = ?1 AND name NOT IN (SELECT value FROM json_each(?2))`,
			c.Specs[i].Domain, jsonText{c.Specs[i].Names()}); err != nil {
			return op, err
		}
	}
	for i := range c.Specs {
		if err := t.succeedFormerSite(&c.Specs[i].Site, c.Revived[c.Specs[i].Domain]); err != nil {
			return op, err
		}
		if err := t.putSite(&SiteRow{Spec: c.Specs[i], Seq: op.Seq, Purge: c.Purge}, c.WebServer); err != nil {
			return op, err
		}
	}
	for _, name := range c.DeletedZones {
		if err := t.exec(`DELETE FROM zone WHERE name = ?`, name); err != nil {
			return op, err
		}
	}
	for i := range c.Zones {
		if err := t.exec(putZone, c.Zones[i].Name, jsonText{&c.Zones[i]}); err != nil {
			return op, err
		}
	}
	if err := t.saveMail(c); err != nil {
		return op, err
	}
	for _, domain := range c.Ended {
		if err := t.endSite(domain); err != nil {
			return op, err
		}
	}
	if err := handover.finish(); err != nil {
		return op, err
	}
	if err := t.saveMailGrants(c.MailGrants); err != nil {
		return op, err
	}
	if c.EndedGrants, err = t.endMailGrants(); err != nil {
		return op, err
	}
	if c.LastUID != 0 {
		if err := t.exec(`INSERT INTO site_uid (id, last) VALUES (1, ?) ON CONFLICT DO UPDATE SET last = excluded.last`, c.LastUID); err != nil {
			return op, err
		}
	}
	for digest, pem := range c.Certificates {
		if err := t.exec(`INSERT OR IGNORE INTO certificate (digest, pem) VALUES (?, ?)`, digest, pem); err != nil {
			return op, err
		}
	}
	if err := t.exec(dropCertificates, jsonText{certificates}); err != nil {
		return op, err
	}
	if c.Rest != nil {
		return op, t.exec(`INSERT OR REPLACE INTO intent (id, intent) VALUES (1, ?)`, jsonText{c.Rest})
	}
	return op, t.exec(`DELETE FROM intent`)
}

// certificatesOf returns the digests of the certificates that may be unused after a change: the new ones, and
// those that its sites have before it.
func (t *tx) certificatesOf(c *SiteChange) ([]string, error) {
	domains := append(lists.Map(c.Specs, func(s site.Spec) string { return s.Domain }), c.Ended...)
	former, err := all(t, column[string], `SELECT json_extract(spec, '$.certificate') FROM site
		WHERE domain IN (SELECT value FROM json_each(?)) AND json_extract(spec, '$.certificate') IS NOT NULL`, jsonText{domains})
	return slices.AppendSeq(former, maps.Keys(c.Certificates)), err
}

// dropCertificates removes those of the given certificates that no site uses. The plus has SQLite use the index, which
// has no affinity.
const dropCertificates = `DELETE FROM certificate WHERE digest IN (SELECT value FROM json_each(?))
	AND NOT EXISTS (SELECT 1 FROM site WHERE json_extract(spec, '$.certificate') = +digest)`

// putSite saves a site and its new names, and records in site_here that the manager's web server has
// it. For a site that is being deleted, it leaves that record as it is.
func (t *tx) putSite(row *SiteRow, webServer string) error {
	other, err := first(all(t, column[string], `SELECT domain FROM site WHERE (user = ?1 OR uid = ?2) AND (user <> ?1 OR uid <> ?2) AND domain <> ?3`, row.User, row.UID, row.Domain))
	if other != nil {
		err = fault.New(fault.Failed, "site %s has either the user %s or the id %d, but not both", *other, row.User, row.UID)
	}
	if err != nil {
		return err
	}
	if err := t.exec(`INSERT INTO site (domain, user, uid, spec, seq, purge) VALUES (?1, ?2, ?3, ?4, ?5, ?6)
		ON CONFLICT (domain) DO UPDATE SET user = ?2, uid = ?3, spec = ?4, seq = CASE ?5 WHEN 0 THEN seq ELSE ?5 END, purge = ?6`,
		row.Domain, row.User, row.UID, jsonText{row.Spec}, row.Seq, row.Purge && row.Deleted); err != nil {
		return err
	}
	for _, name := range row.Names() {
		var other string
		err := t.row(`SELECT domain FROM site_name WHERE name = ?`, []any{name}, []any{&other})
		if errors.Is(err, sql.ErrNoRows) {
			err = t.exec(`INSERT INTO site_name (name, domain) VALUES (?, ?)`, name, row.Domain)
		} else if err == nil && other != row.Domain {
			err = fault.Hint(fault.New(fault.Failed, "%s already belongs to site %s", name, other), "iwx-site show %s", other)
		}
		if err != nil {
			return err
		}
	}
	if row.Deleted {
		return nil
	}
	return t.putHere([]site.Spec{row.Spec}, webServer)
}

// SiteCertificate returns a certificate with its key, as PEM; nil if no site has
// that one.
func (s *Store) SiteCertificate(ctx context.Context, digest string) ([]byte, error) {
	return getOne[[]byte](ctx, s, `SELECT pem FROM certificate WHERE digest = ?`, digest)
}

// SaveSiteIntent saves the intent of a change on this manager. There is one at a time: the caller
// has the lock, and has settled the last one. It fails as MayAppend does, since an entry of
// the queue follows.
func (s *Store) SaveSiteIntent(ctx context.Context, intent *site.Intent) error {
	return s.update(ctx, func(t *tx) error {
		if err := t.mayAppend(); err != nil {
			return err
		}
		return t.exec(`INSERT INTO intent (id, intent) VALUES (1, ?)`, jsonText{intent})
	})
}

// SiteIntent returns the intent of a change that has not ended, nil if there is none.
func (s *Store) SiteIntent(ctx context.Context) (*site.Intent, error) {
	return first(getAll(ctx, s, object[site.Intent], `SELECT intent FROM intent`))
}

// DeleteSiteIntent deletes the intent of a change that was undone. Repeating it is safe.
func (s *Store) DeleteSiteIntent(ctx context.Context) error { return s.set(ctx, `DELETE FROM intent`) }

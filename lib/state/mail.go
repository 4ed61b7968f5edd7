package state

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// MailRevision returns the Revision of Mail, "" while no domain has mailboxes; and the names in its
// Certificates, sorted.
func (s *Store) MailRevision(ctx context.Context) (revision string, hosts []string, err error) {
	err = s.view(ctx, func(t *tx) error {
		var certificates map[string]string
		revision, certificates, err = t.mailRevision()
		hosts = slices.Sorted(maps.Keys(certificates))
		return err
	})
	return revision, hosts, err
}

// mailRevision returns a revision that changes with the mail addresses and with their certificates, and the
// digests of these by host name. The revision is "" while no domain has mailboxes.
func (t *tx) mailRevision() (revision string, certificates map[string]string, err error) {
	err = t.row(`SELECT revision FROM mail_revision WHERE EXISTS (SELECT 1 FROM mail_domain)`, nil, []any{&revision})
	if errors.Is(err, sql.ErrNoRows) {
		return "", nil, nil
	}
	if err != nil {
		return "", nil, err
	}
	if certificates, err = t.mailCertificates(); err != nil {
		return "", nil, err
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %v", revision, certificates)) // fmt sorts the keys
	return fmt.Sprintf("%x", sum[:8]), certificates, err
}

// mailCertificates returns the digests of the certificates that mail clients may ask for, each by one of its names.
//
// A mail.Host gets the certificate of the site with that name, or else of the domain's own site if that covers it. The
// other sites that have the domain or one of the usual names of its mail servers add theirs.
func (t *tx) mailCertificates() (map[string]string, error) {
	digests, others := map[string]string{}, map[[2]string]string{}
	err := t.each(`SELECT m.name, NOT `+receivesMail+`, site_name.name, digest, iif(site_name.name IN (m.name, 'www.' || m.name), pem, NULL)
		FROM mail_domain m CROSS JOIN json_each('["", "www.", "imap.", "smtp.", "pop.", "pop3.", "*.", "mail."]') prefix
		CROSS JOIN site_name ON site_name.name = prefix.value || m.name JOIN site USING (domain)
		JOIN certificate ON digest = json_extract(spec, '$.certificate')
		WHERE `+notGone+` ORDER BY prefix.key`, nil, func(r *sql.Rows) error {
		var domain, name, digest string
		var sendOnly bool
		var pair []byte
		err := r.Scan(&domain, &sendOnly, &name, &digest, &pair)
		host, other := mail.Host(domain), [2]string{domain, digest}
		if name == host || name == "*."+domain || mail.Leaf(pair).VerifyHostname(host) == nil {
			digests[host] = digest
		}
		if !sendOnly && others[other] == "" && name != "*."+domain {
			others[other] = name
		}
		return err
	})
	for other, name := range others {
		if domain, digest := other[0], other[1]; digests[mail.Host(domain)] != digest && digests[name] == "" {
			digests[name] = digest
		}
	}
	return digests, err
}

// Mail returns the cluster's mail directory as the servers get it: domains, addresses, senders, DKIM keys and
// certificates.
func (s *Store) Mail(ctx context.Context) (*mail.Directory, error) {
	d, err := s.MailAsEntered(ctx)
	if err != nil {
		return nil, err
	}
	for i := range d.Addresses {
		d.Addresses[i].Suspended = d.IsSuspended(&d.Addresses[i])
	}
	d.Addresses, d.ReplacesSenders, d.Owners = mail.Expand(d.Addresses), mail.HasFilter(), map[string]string{}
	owners, err := s.Owners(ctx)
	for _, name := range slices.AppendSeq(slices.Concat(d.Domains, d.SendOnly), maps.Keys(owners)) {
		if user := owners.Of(name).User; user != "" {
			d.Owners[name] = user
		}
	}
	return d, err
}

// MailAsEntered is Mail with each domain alias as one address (see mail.Expand), and with only their own suspensions.
func (s *Store) MailAsEntered(ctx context.Context) (*mail.Directory, error) {
	return get(ctx, s, func(t *tx) (*mail.Directory, error) {
		d := &mail.Directory{Certificates: map[string][]byte{}, Lists: map[string]mail.Lists{}}
		revision, certificates, err := t.mailRevision()
		if err != nil {
			return nil, err
		}
		d.Revision = revision
		if d.Domains, err = all(t, column[string], `SELECT name FROM mail_domain WHERE `+receivesMail+` ORDER BY name`); err != nil {
			return nil, err
		}
		if d.SendOnly, err = all(t, column[string], `SELECT name FROM mail_domain WHERE NOT `+receivesMail+` ORDER BY name`); err != nil {
			return nil, err
		}
		if d.Routes, err = t.mailRoutes(); err != nil {
			return nil, err
		}
		if d.FormerFilters, err = t.formerFilters(); err != nil {
			return nil, err
		}
		if err = t.row(`SELECT EXISTS (SELECT 1 FROM mail_revision WHERE alert_only)`, nil, []any{&d.AlertOnly}); err != nil {
			return nil, err
		}
		if d.Addresses, err = t.mailAddresses(); err != nil {
			return nil, err
		}
		if d.SuspendedUsers, err = t.suspendedDomains(slices.Concat(d.Domains, d.SendOnly)); err != nil {
			return nil, err
		}
		if err := t.addMailSites(d); err != nil {
			return nil, err
		}
		if d.Keys, err = pairs[string, string](t, `SELECT name, dkim FROM mail_domain WHERE dkim <> ''`); err != nil {
			return nil, err
		}
		if d.SmartHost, err = first(all(t, object[mail.SmartHost], `SELECT host FROM mail_smart_host`)); err != nil {
			return nil, err
		}
		err = t.each(`SELECT name, lists FROM mail_domain WHERE lists NOT IN ('', '{}')`, nil, func(r *sql.Rows) error {
			var domain string
			var lists mail.Lists
			err := r.Scan(&domain, asJSON(&lists))
			d.Lists[domain] = lists
			return err
		})
		if err != nil {
			return nil, err
		}
		for host, digest := range certificates {
			var pem []byte
			if err := t.row(`SELECT pem FROM certificate WHERE digest = ?`, []any{digest}, []any{&pem}); err != nil {
				return nil, err
			}
			d.Certificates[host] = pem
		}
		return d, nil
	})
}

// MailDomains returns the domains with mailboxes, sorted.
func (s *Store) MailDomains(ctx context.Context) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT name FROM mail_domain WHERE `+receivesMail+` ORDER BY name`)
}

// CountMail returns the number of mail domains and of accounts.
func (s *Store) CountMail(ctx context.Context) (domains, accounts int, err error) {
	err = s.getRow(ctx, `SELECT (SELECT count(*) FROM mail_domain), count(json_extract(address, '$.hash')) FROM mail_address`, &domains, &accounts)
	return domains, accounts, err
}

// MailAddress returns an account or alias, nil if there is none of that name.
func (s *Store) MailAddress(ctx context.Context, name string) (*mail.Address, error) {
	return first(getAll(ctx, s, object[mail.Address], `SELECT address FROM mail_address WHERE name = ?`, name))
}

// changeMail runs change, and gives the mail another revision.
func (s *Store) changeMail(ctx context.Context, change func(*tx) error) error {
	return s.update(ctx, func(t *tx) error {
		if err := change(t); err != nil {
			return err
		}
		return t.exec(newMailRevision)
	})
}

const newMailRevision = `INSERT INTO mail_revision (id, revision) VALUES (1, hex(randomblob(8))) ON CONFLICT DO UPDATE SET revision = excluded.revision`

// HostedMail returns the mail domains and the addresses as they were entered, both sorted by name.
func (s *Store) HostedMail(ctx context.Context) (domains []mail.HostedDomain, addresses []mail.Address, err error) {
	err = s.view(ctx, func(t *tx) (err error) {
		columns := func(d *mail.HostedDomain) []any {
			return append([]any{&d.Name, &d.Key, asJSON(&d.Lists)}, routeFields(&d.Route)...)
		}
		if domains, err = all(t, columns, `SELECT name, dkim, coalesce(nullif(lists, ''), '{}'), `+routeColumns+` FROM mail_domain ORDER BY name`); err == nil {
			addresses, err = t.mailAddresses()
		}
		return err
	})
	return domains, addresses, err
}

// saveMail saves the mail domains and addresses of a change. It fails if a new address exists.
func (t *tx) saveMail(c *SiteChange) error {
	if !c.ChangesMail() {
		return nil
	}
	domains, addresses := c.MailDomains, c.Addresses
	for i, a := range c.ChangedAddresses {
		if err := t.putMailAddress(a.Name, &c.ChangedAddresses[i]); err != nil {
			return err
		}
	}
	for _, name := range c.DeletedMail {
		if err := t.deleteMail(name); err != nil {
			return err
		}
	}
	if err := t.checkMailLimit(addresses...); err != nil {
		return err
	}
	for _, d := range domains {
		if err := t.putMailDomain(d.Name, d.Key, d.Route, false); err != nil {
			return err
		}
		if err := t.exec(setMailLists, d.Name, jsonText{d.Lists}); err != nil {
			return err
		}
	}
	for _, name := range c.ArrivingMail {
		if err := t.exec(`UPDATE mail_domain SET move = 'arriving' WHERE name = ?`, name); err != nil {
			return err
		}
	}
	for i := range addresses {
		if err := t.exec(`INSERT INTO mail_address (name, address) VALUES (?, ?)`, addresses[i].Name, jsonText{&addresses[i]}); err != nil {
			return err
		}
	}
	return t.exec(newMailRevision)
}

// AddMailDomain adds a domain with its DKIM key, or changes its route. Repeating it is safe: a domain keeps its key, and
// its addresses even if it becomes send-only.
func (s *Store) AddMailDomain(ctx context.Context, domain, key string, route mail.Route) error {
	return s.changeMail(ctx, func(t *tx) error { return t.putMailDomain(domain, key, route, true) })
}

// putMailDomain saves a domain. An existing one with copied DNS records gets generated ones if it moves, or with derive.
func (t *tx) putMailDomain(domain, key string, route mail.Route, derive bool) error {
	// The mailboxes may be somebody else's from now on, so the logins of a deleted account must not return to them.
	// Only a marker stays, for UnreturnedDomains.
	const forfeit = `UPDATE OR REPLACE former_part SET source = 'forfeited', content = '[]' WHERE domain = ? AND source GLOB 'mail_*'`
	if err := t.exec(forfeit, domain); err != nil {
		return err
	}
	if !route.SendOnly {
		if err := t.endOneServerByDefault(); err != nil {
			return err
		}
	}
	// A domain that becomes send-only keeps receiving mail until its MX record is seen to lead elsewhere, if
	// it has any address to receive it. An arriving one stops waiting once the administrator sets its route.
	return t.exec(`INSERT INTO mail_domain (name, dkim, send_only, filter, derived) VALUES (?1, ?2, ?3, ?4, 1)
		ON CONFLICT DO UPDATE SET dkim = iif(dkim = '', excluded.dkim, dkim), send_only = excluded.send_only,
		filter = excluded.filter, derived = derived OR ?5 OR send_only <> excluded.send_only,
		former_filter = CASE WHEN NOT excluded.send_only THEN NULL WHEN send_only THEN former_filter ELSE filter END,
		filter_hosts = iif(excluded.send_only OR excluded.filter IS NOT NULL, filter_hosts, NULL),
		move = CASE WHEN move = 'arriving' AND NOT (?5 OR excluded.send_only OR excluded.filter IS NOT NULL) THEN move
			WHEN NOT excluded.send_only THEN NULL WHEN send_only THEN move WHEN move = 'arriving' THEN 'done'
			WHEN EXISTS (SELECT 1 FROM mail_address a WHERE a.name GLOB '*@' || ?1) THEN 'waiting' ELSE 'empty' END`,
		domain, key, route.SendOnly, filterValue(route), derive)
}

// DeleteMailDomain deletes a domain with its addresses and grants. Repeating it is safe.
func (s *Store) DeleteMailDomain(ctx context.Context, domain string) error {
	return s.changeMail(ctx, func(t *tx) error {
		if err := t.deleteMail(domain); err != nil {
			return err
		}
		_, err := t.endMailGrants()
		return err
	})
}

// deleteMail deletes an address, or a domain with its addresses.
func (t *tx) deleteMail(name string) error {
	err := t.execAll([]string{
		`DELETE FROM mail_address WHERE ? IN (name, substr(name, instr(name, '@') + 1))`,
		`DELETE FROM mail_domain WHERE name = ?`,
		`DELETE FROM mail_grant WHERE domain = ?`, // The domain may return for somebody else, even if it has no owner.
	}, name)
	if err == nil {
		err = t.revokeSendAs(func(address string) bool { return mail.Domain(address) == name || address == name && name[0] != '@' })
	}
	if err != nil {
		return err
	}
	return t.pruneOwners()
}

// revokeSendAs takes the addresses that are gone from the accounts that may send as them, since they may return with
// another owner.
func (t *tx) revokeSendAs(gone func(address string) bool) error {
	list, err := all(t, object[mail.Address], `SELECT address FROM mail_address WHERE address LIKE '%"send_as"%'`)
	for i := 0; i < len(list) && err == nil; i++ {
		if a := &list[i]; slices.ContainsFunc(a.SendAs, gone) {
			a.SendAs = slices.DeleteFunc(a.SendAs, gone)
			err = t.putMailAddress(a.Name, a)
		}
	}
	return err
}

const setMailLists = `UPDATE mail_domain SET lists = ?2 WHERE name = ?1`

// ChangeMailLists passes the allow and block lists of a mail domain to change, and saves the result.
func (s *Store) ChangeMailLists(ctx context.Context, domain string, change func(*mail.Lists) error) error {
	return s.changeMail(ctx, func(t *tx) error {
		var lists mail.Lists
		err := t.row(`SELECT lists FROM mail_domain WHERE name = ?`, []any{domain}, []any{asJSON(&lists)})
		if errors.Is(err, sql.ErrNoRows) {
			return fault.New(fault.Busy, "%s was deleted in the meantime", domain)
		}
		if err == nil {
			err = change(&lists)
		}
		if err != nil {
			return err
		}
		return t.exec(setMailLists, domain, jsonText{lists})
	})
}

// SmartHost returns the server through which mail leaves, or nil if the manager delivers it itself.
func (s *Store) SmartHost(ctx context.Context) (*mail.SmartHost, error) {
	return first(getAll(ctx, s, object[mail.SmartHost], `SELECT host FROM mail_smart_host`))
}

// SetSmartHost replaces the result of SmartHost.
func (s *Store) SetSmartHost(ctx context.Context, host *mail.SmartHost) error {
	return s.changeMail(ctx, func(t *tx) error {
		if err := t.exec(`DELETE FROM mail_smart_host`); err != nil || host == nil {
			return err
		}
		return t.exec(`INSERT INTO mail_smart_host (id, host) VALUES (1, ?)`, jsonText{host})
	})
}

// ChangeMailAddress passes an address to change, nil if there is none, and saves the result. A result of nil
// deletes the address. It fails if the address would be in a domain without mailboxes.
func (s *Store) ChangeMailAddress(ctx context.Context, name string, change func(*mail.Address) (*mail.Address, error)) error {
	return s.changeMail(ctx, func(t *tx) error {
		present, err := first(all(t, object[mail.Address], `SELECT address FROM mail_address WHERE name = ?`, name))
		if err != nil {
			return err
		}
		next, err := change(present)
		if err != nil {
			return err
		}
		if next == nil {
			return t.deleteMail(name)
		}
		if err := t.putMailAddress(name, next); err != nil || present != nil || !next.IsAlias() {
			return err
		}
		return t.checkMailLimit()
	})
}

func (t *tx) mailAddresses() ([]mail.Address, error) {
	return all(t, object[mail.Address], `SELECT address FROM mail_address ORDER BY name`)
}

// checkMailLimit fails if the cluster has too many addresses, with those that it is about to get.
func (t *tx) checkMailLimit(added ...mail.Address) error {
	list, err := t.mailAddresses()
	if total := len(mail.Expand(append(list, added...))); total > mail.MaxAddresses {
		return fault.New(fault.Failed, "the cluster would have %d mail addresses; the limit is %d", total, mail.MaxAddresses)
	}
	return err
}

// AddMailAccounts creates accounts, all or none. It fails if one of the addresses exists. prepare is called for each
// account before it is saved, while no other process can create it.
func (s *Store) AddMailAccounts(ctx context.Context, accounts []mail.Address, prepare func(*mail.Address) error) error {
	return s.changeMail(ctx, func(t *tx) error {
		names, err := pairs[string, string](t, `SELECT name, name FROM mail_address`)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(accounts, func(a mail.Address) bool { return names[a.Name] != "" }); i >= 0 {
			return fault.New(fault.Busy, "%s was created in the meantime", accounts[i].Name)
		}
		if err := t.checkMailLimit(accounts...); err != nil {
			return err
		}
		for _, a := range accounts {
			if err := prepare(&a); err != nil {
				return err
			}
			if err := t.putMailAddress(a.Name, &a); err != nil {
				return err
			}
		}
		return nil
	})
}

// RenameMailAccount renames an account, also among the targets of others, and makes its old name an alias. The new
// name must be free, or an alias for the old one alone. move is called last, and cancels the change if it fails.
func (s *Store) RenameMailAccount(ctx context.Context, from, to string, now time.Time, move func() error) error {
	return s.changeMail(ctx, func(t *tx) error {
		list, err := t.mailAddresses()
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(list, func(a mail.Address) bool { return a.Name == from && !a.IsAlias() }) ||
			slices.ContainsFunc(list, func(a mail.Address) bool { return a.Name == to && !slices.Equal(a.To, []string{from}) }) {
			return fault.New(fault.Busy, "%s or %s was changed in the meantime", from, to)
		}
		for _, a := range list {
			granted := slices.Contains(a.SendAs, from)
			if granted && !slices.Contains(a.SendAs, to) {
				a.SendAs = append(a.SendAs, to)
			}
			switch targets := a.Targets(); {
			case a.Name == from:
				a.Name, a.Created = to, now.UTC()
			case a.Name != to && slices.Contains(targets, from):
				targets[slices.Index(targets, from)] = to
				a.SetTargets(lists.Unique(targets))
			case !granted:
				continue
			}
			if err := t.putMailAddress(a.Name, &a); err != nil {
				return err
			}
		}
		if err := t.putMailAddress(from, &mail.Address{Name: from, To: []string{to}, Created: now.UTC()}); err != nil {
			return err
		}
		if err := t.checkMailLimit(); err != nil {
			return err
		}
		return move()
	})
}

// putMailAddress saves an address. It fails if its domain has no mailboxes.
func (t *tx) putMailAddress(name string, a *mail.Address) error {
	var known bool
	domain := mail.Domain(name)
	if err := t.row(`SELECT EXISTS (SELECT 1 FROM mail_domain WHERE name = ?)`, []any{domain}, []any{&known}); err != nil {
		return err
	}
	if !known {
		return fault.Hint(fault.New(fault.Failed, "%s has no mailboxes in this cluster", domain), "iwx-mail domain add %s", domain)
	}
	return t.exec(`INSERT INTO mail_address (name, address) VALUES (?1, ?2) ON CONFLICT DO UPDATE SET address = ?2`, name, jsonText{a})
}

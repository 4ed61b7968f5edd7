package state

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"

	"iwx/lib/mail"
	"iwx/lib/sys/fault"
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

// mailCertificates returns the digests of the certificates of sites that are for a mail.Host, by that.
func (t *tx) mailCertificates() (map[string]string, error) {
	return pairs[string](t, `SELECT m.host, json_extract(spec, '$.certificate') FROM (SELECT 'mail.' || name AS host, '*.' || name AS wildcard FROM mail_domain) m
		JOIN site_name ON site_name.name IN (m.host, m.wildcard) JOIN site USING (domain)
		WHERE json_extract(spec, '$.certificate') <> '' AND `+notGone+` ORDER BY site_name.name = m.host`)
}

// mailSenders returns the names of each site, its domain first, by its user. Each change of them raises the revision
// of the mail, by triggers.
func (t *tx) mailSenders() (map[string][]string, error) {
	senders := map[string][]string{}
	err := t.each(`SELECT user, name FROM site_name JOIN site USING (domain) ORDER BY name <> domain, name`, nil, func(r *sql.Rows) error {
		var user, name string
		err := r.Scan(&user, &name)
		senders[user] = append(senders[user], name)
		return err
	})
	return senders, err
}

// mailSites returns the sites whose programs can run.
func (t *tx) mailSites() ([]mail.Site, error) {
	return all(t, func(s *mail.Site) []any { return []any{&s.Domain, &s.UID, &s.Hourly} }, `SELECT domain, uid, coalesce(json_extract(spec, '$.mail_hourly'), 0) FROM site ORDER BY uid`)
}

// Mail returns the cluster's mail directory: domains, addresses, senders, DKIM keys and certificates.
func (s *Store) Mail(ctx context.Context) (*mail.Directory, error) {
	return get(ctx, s, func(t *tx) (*mail.Directory, error) {
		d := &mail.Directory{Certificates: map[string][]byte{}}
		revision, certificates, err := t.mailRevision()
		if err != nil {
			return nil, err
		}
		d.Revision = revision
		if d.Domains, err = all(t, column[string], `SELECT name FROM mail_domain WHERE NOT send_only ORDER BY name`); err != nil {
			return nil, err
		}
		if d.SendOnly, err = all(t, column[string], `SELECT name FROM mail_domain WHERE send_only ORDER BY name`); err != nil {
			return nil, err
		}
		if err = t.row(`SELECT EXISTS (SELECT 1 FROM mail_revision WHERE alert_only)`, nil, []any{&d.AlertOnly}); err != nil {
			return nil, err
		}
		if d.Addresses, err = all(t, object[mail.Address], `SELECT address FROM mail_address ORDER BY name`); err != nil {
			return nil, err
		}
		if d.Senders, err = t.mailSenders(); err != nil {
			return nil, err
		}
		if d.Sites, err = t.mailSites(); err != nil {
			return nil, err
		}
		if d.Keys, err = pairs[string](t, `SELECT name, dkim FROM mail_domain WHERE dkim <> ''`); err != nil {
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
	return getAll(ctx, s, column[string], `SELECT name FROM mail_domain WHERE NOT send_only ORDER BY name`)
}

// changeMail runs change, and gives the mail another revision.
func (s *Store) changeMail(ctx context.Context, change func(*tx) error) error {
	return s.update(ctx, func(t *tx) error {
		if err := change(t); err != nil {
			return err
		}
		return t.exec(`INSERT INTO mail_revision (id, revision) VALUES (1, hex(randomblob(8))) ON CONFLICT DO UPDATE SET revision = excluded.revision`)
	})
}

// AddMailDomain adds a domain with mailboxes and its DKIM key, or gives mailboxes to a send-only domain.
// Repeating it is safe: a domain keeps its key.
func (s *Store) AddMailDomain(ctx context.Context, domain, key string) error {
	return s.changeMail(ctx, func(t *tx) error { return t.putMailDomain(domain, key, false) })
}

// AddSendOnlyDomain is AddMailDomain for a domain whose mailboxes are elsewhere. A domain that is already here
// becomes send-only and keeps its addresses, which can be prepared in this way before its MX record changes.
func (s *Store) AddSendOnlyDomain(ctx context.Context, domain, key string) error {
	return s.changeMail(ctx, func(t *tx) error { return t.putMailDomain(domain, key, true) })
}

func (t *tx) putMailDomain(domain, key string, sendOnly bool) error {
	return t.exec(`INSERT INTO mail_domain (name, dkim, send_only) VALUES (?, ?, ?)
		ON CONFLICT DO UPDATE SET dkim = iif(dkim = '', excluded.dkim, dkim), send_only = excluded.send_only`, domain, key, sendOnly)
}

// DeleteMailDomain deletes a domain with its addresses. Repeating it is safe.
func (s *Store) DeleteMailDomain(ctx context.Context, domain string) error {
	return s.changeMail(ctx, func(t *tx) error {
		if err := t.exec(`DELETE FROM mail_address WHERE substr(name, instr(name, '@') + 1) = ?`, domain); err != nil {
			return err
		}
		return t.exec(`DELETE FROM mail_domain WHERE name = ?`, domain)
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
			return t.exec(`DELETE FROM mail_address WHERE name = ?`, name)
		}
		return t.putMailAddress(name, next)
	})
}

// AddMailAccounts makes accounts, all or none. It fails if one of the addresses exists.
func (s *Store) AddMailAccounts(ctx context.Context, accounts []mail.Address) error {
	return s.changeMail(ctx, func(t *tx) error {
		names, err := pairs[string](t, `SELECT name, name FROM mail_address`)
		if err != nil {
			return err
		}
		if total := len(names) + len(accounts); total > mail.MaxAddresses {
			return fault.New(fault.Failed, "the cluster would have %d mail addresses; %d are the most", total, mail.MaxAddresses)
		}
		for i := range accounts {
			a := &accounts[i]
			if names[a.Name] != "" {
				return fault.New(fault.Busy, "%s was made meanwhile", a.Name)
			}
			if err := t.putMailAddress(a.Name, a); err != nil {
				return err
			}
		}
		return nil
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

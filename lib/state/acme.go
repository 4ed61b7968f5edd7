package state

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"

	"iwx/lib/site/certorder"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// ACMEAccount returns the key (PKCS #8) and the URL of the account with the ACME server at directory. If
// there is no account, it stores one with a key from newKey. url is "" until the account is registered.
func (s *Store) ACMEAccount(ctx context.Context, directory string, newKey func() ([]byte, error)) (key []byte, url string, err error) {
	err = s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		err := t.row(`SELECT key, url FROM acme_account WHERE directory = ?`, []any{directory}, []any{&key, &url})
		if !errors.Is(err, sql.ErrNoRows) {
			return err
		}
		if key, err = newKey(); err != nil {
			return err
		}
		return t.exec(`INSERT INTO acme_account (directory, key, url) VALUES (?, ?, '')`, directory, key)
	})
	return key, url, err
}

// SaveACMEAccount records the URL of an account. Repeating it is safe.
func (s *Store) SaveACMEAccount(ctx context.Context, directory, url string) error {
	return s.note(ctx, `UPDATE acme_account SET url = ?2 WHERE directory = ?1`, directory, url)
}

// ACMECertificate is the state of the certificate that an authority issues for a site.
type ACMECertificate struct {
	Domain   string
	Aliases  []string  // of the site at the last try
	Digest   string    // of PEM; "" before the first
	PEM      []byte    // the last one issued, with its key; the site may not have it yet
	Next     time.Time // when to look at it again
	Failures int       // in a row, of what has failed most often
	Error    string    // what is failing; "" for nothing
	certorder.History
}

// ACMELongest is the longest time for which an authority can ask to be left alone. If Next is
// further away, the clock was wrong, and the certificate is due.
const ACMELongest = 7 * 24 * time.Hour

// Waits reports whether it is not yet time to look again at a site with these aliases, given the authority's directory.
func (c *ACMECertificate) Waits(aliases []string, directory string, now time.Time) bool {
	return slices.Equal(c.Aliases, aliases) && cmp.Or(c.Asked, directory) == directory && wait.Left(c.Next, ACMELongest, now) > 0
}

// acmeNext is SQL for ACMECertificate.Next.
const acmeNext = `coalesce(nullif(a.look, 0), a.next)`

// acmeDue is SQL for the sites whose certificates an authority issues, with the time in
// milliseconds at which there is something to do: at once when the site has another certificate
// than the last one issued, or other names than at the last try, or when the time is later than ?1;
// or when the directory is no longer ?2, or a killed process has left records.
const acmeDue = `SELECT site.domain AS domain, CASE
		WHEN EXISTS (SELECT 1 FROM acme_record WHERE acme_record.domain = site.domain) THEN 0
		WHEN a.domain IS NULL OR a.aliases <> coalesce(json_extract(spec, '$.aliases'), '') THEN 0
		WHEN a.failures = 0 AND a.digest <> coalesce(json_extract(spec, '$.certificate'), '') THEN 0
		WHEN ` + acmeNext + ` > ?1 OR json_extract(a.history, '$.asked') <> ?2 THEN 0
		ELSE ` + acmeNext + ` END AS due
	FROM site LEFT JOIN acme_certificate a ON a.domain = site.domain
	WHERE site.domain IN (SELECT domain FROM site WHERE json_extract(spec, '$.challenges') IS NOT NULL UNION ALL SELECT domain FROM acme_record) AND ` + notGone

// ACMENext returns the earliest time at which an ACME certificate needs work; some is false if no site has
// one.
func (s *Store) ACMENext(ctx context.Context, directory string, now time.Time) (at time.Time, some bool, err error) {
	next, err := getOne[sql.NullInt64](ctx, s, `SELECT min(due) FROM (`+acmeDue+`)`, now.Add(ACMELongest).UnixMilli(), directory)
	return time.UnixMilli(next.Int64), next.Valid, err
}

// ACMEDue returns the sites for whose certificates there is something to do, those that wait
// longest first.
func (s *Store) ACMEDue(ctx context.Context, directory string, now time.Time) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT domain FROM (`+acmeDue+`) WHERE due <= ?3 ORDER BY due, domain`, now.Add(ACMELongest).UnixMilli(), directory, now.UnixMilli())
}

// ACMECertificates returns the state of the certificates that authorities issue, by domain.
func (s *Store) ACMECertificates(ctx context.Context) (map[string]ACMECertificate, error) {
	list, err := s.acmeCertificates(ctx, `TRUE`)
	certificates := lists.ByKey(list, func(c ACMECertificate) string { return c.Domain })
	return certificates, err
}

// ACMECertificate returns the state of a site's certificate. Before the first try, it has only
// its domain.
func (s *Store) ACMECertificate(ctx context.Context, domain string) (ACMECertificate, error) {
	list, err := s.acmeCertificates(ctx, `domain = ?`, domain)
	if len(list) == 0 {
		return ACMECertificate{Domain: domain}, err
	}
	return list[0], err
}

func (s *Store) acmeCertificates(ctx context.Context, where string, args ...any) ([]ACMECertificate, error) {
	return getAll(ctx, s, func(c *ACMECertificate) []any {
		return []any{&c.Domain, asJSON(&c.Aliases), &c.Digest, &c.PEM, asTime(&c.Next), &c.Failures, &c.Error, asJSON(&c.History)}
	}, `SELECT domain, aliases, digest, pem, `+acmeNext+`, failures, error, history FROM acme_certificate a WHERE `+where, args...)
}

// SaveACMECertificate records the result of an attempt to get a certificate. If only Next has changed, it
// goes into the column look alone, which the log does not carry. Repeating it is safe.
func (s *Store) SaveACMECertificate(ctx context.Context, c *ACMECertificate) error {
	var aliases any = "" // as acmeDue has it for a site without aliases
	if len(c.Aliases) > 0 {
		aliases = jsonText{c.Aliases}
	}
	return s.note(ctx, `INSERT INTO acme_certificate (domain, aliases, digest, pem, next, failures, error, look, history)
		SELECT domain, ?7, ?2, ?3, ?4, ?5, ?6, ?4, ?8 FROM site WHERE domain = ?1
		ON CONFLICT (domain) DO UPDATE SET aliases = ?7, digest = ?2, pem = ?3, failures = ?5, error = ?6, look = ?4, history = ?8,
			next = CASE WHEN (aliases, digest, pem, failures, error) IS (?7, ?2, ?3, ?5, ?6) THEN next ELSE ?4 END`,
		c.Domain, c.Digest, append([]byte{}, c.PEM...), c.Next.UnixMilli(), c.Failures, c.Error, aliases, jsonText{&c.History})
}

// AddACMERecord adds a TXT record with which an authority checks a site. Repeating it is safe.
func (s *Store) AddACMERecord(ctx context.Context, domain, name, text string) error {
	return s.note(ctx, `INSERT OR IGNORE INTO acme_record (domain, name, text) VALUES (?, ?, ?)`, domain, name, text)
}

// ACMERecords returns the texts of the TXT records for ACME challenges, by the name of the record.
func (s *Store) ACMERecords(ctx context.Context) (map[string][]string, error) {
	return get(ctx, s, func(t *tx) (map[string][]string, error) {
		return groups(t, `SELECT name, text FROM acme_record ORDER BY name, text`)
	})
}

// DeleteACMERecords deletes the records of a site, and reports whether there were any.
func (s *Store) DeleteACMERecords(ctx context.Context, domain string) (some bool, err error) {
	some, err = getOne[bool](ctx, s, `SELECT EXISTS (SELECT 1 FROM acme_record WHERE domain = ?)`, domain)
	if err != nil || !some {
		return false, err
	}
	return true, s.note(ctx, `DELETE FROM acme_record WHERE domain = ?`, domain)
}

// DNSProviders returns the outside DNS providers, by zone.
func (s *Store) DNSProviders(ctx context.Context) (map[string]certorder.Provider, error) {
	return objects[certorder.Provider](ctx, s, `SELECT zone, provider FROM dns_provider`)
}

// SetDNSProviders gives zones their entries in providers, or none. Failing certificates are looked at again at once.
func (s *Store) SetDNSProviders(ctx context.Context, zones []string, providers map[string]certorder.Provider) error {
	return s.update(ctx, func(t *tx) error {
		for _, zone := range zones {
			var err error
			if own, has := providers[zone]; !has {
				err = t.exec(`DELETE FROM dns_provider WHERE zone = ?`, zone)
			} else {
				own.Zone = zone
				err = t.exec(`INSERT INTO dns_provider (zone, provider) VALUES (?1, ?2) ON CONFLICT DO UPDATE SET provider = ?2`, zone, jsonText{&own})
			}
			if err != nil {
				return err
			}
		}
		if err := t.pruneOwners(); err != nil {
			return err
		}
		return t.exec(`UPDATE acme_certificate SET look = 1 WHERE failures > 0`)
	})
}

package state

import (
	"context"
	"slices"
)

// A MailGrant lets the sites of an account send as a domain that the account does not own. It ends when the account
// loses its last site, or when the domain changes hands.
type MailGrant struct {
	User   string
	Domain string
	Owner  string // the user who had the domain when it was granted; "" for nobody
}

// MailGrants returns the granted domains of each user, sorted.
func (s *Store) MailGrants(ctx context.Context) (map[string][]string, error) {
	return get(ctx, s, (*tx).mailGrants)
}

func (t *tx) mailGrants() (map[string][]string, error) {
	return groups(t, `SELECT user, domain FROM mail_grant ORDER BY domain`)
}

// saveMailGrants replaces the grants of some users. Call it once the domains have their owners.
func (t *tx) saveMailGrants(grants map[string][]string) error {
	if len(grants) == 0 {
		return nil
	}
	owners, err := t.owners()
	if err != nil {
		return err
	}
	for user, domains := range grants {
		if err := t.exec(`DELETE FROM mail_grant WHERE user = ?`, user); err != nil {
			return err
		}
		for _, domain := range domains {
			const insert = `INSERT OR IGNORE INTO mail_grant (user, domain, owner) VALUES (?, ?, ?)`
			if err := t.exec(insert, user, domain, owners.Of(domain).User); err != nil {
				return err
			}
		}
	}
	return t.exec(touchMail)
}

// endMailGrants deletes the grants that have lost their account or whose domain has changed hands, and returns them.
func (t *tx) endMailGrants() (ended []MailGrant, err error) {
	columns := func(g *MailGrant) []any { return []any{&g.User, &g.Domain, &g.Owner} }
	grants, err := all(t, columns, `SELECT user, domain, owner FROM mail_grant ORDER BY user, domain`)
	if err != nil || len(grants) == 0 {
		return nil, err
	}
	holders, err := all(t, column[string], `SELECT DISTINCT user FROM site WHERE user IN (SELECT user FROM mail_grant) AND `+notGone)
	if err != nil {
		return nil, err
	}
	owners, err := t.owners()
	if err != nil {
		return nil, err
	}
	for _, grant := range grants {
		if slices.Contains(holders, grant.User) && owners.Of(grant.Domain).User == grant.Owner {
			continue
		}
		if err := t.exec(`DELETE FROM mail_grant WHERE user = ? AND domain = ?`, grant.User, grant.Domain); err != nil {
			return nil, err
		}
		ended = append(ended, grant)
	}
	if ended == nil {
		return nil, nil
	}
	return ended, t.exec(touchMail)
}

// recordReusedUser notes that a new site begins another account under the name of a deleted one. A site that was deleted
// by itself and is added again continues its account.
func (t *tx) recordReusedUser(user, domain string) error {
	return t.exec(`INSERT OR IGNORE INTO reused_user SELECT ?1
		WHERE EXISTS (SELECT 1 FROM former_site WHERE user = ?1) AND NOT EXISTS (SELECT 1 FROM site WHERE user = ?1)
		AND NOT EXISTS (SELECT 1 FROM former_site WHERE user = ?1 AND domain = ?2 AND json_extract(site, '$.account_gone') IS NULL)`,
		user, domain)
}

package state

import (
	"context"
	"database/sql"

	"iwx/lib/inventory"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Owner is the account that a domain belongs to, with its zone, mail and keys. The zero value stands for the cluster.
type Owner struct {
	User string
	Site string // the domain of the site that it goes with; "" if it belongs to the account as a whole
}

// Owners has the owner of each name that a site has or that is recorded. A record takes precedence, so that adding a
// site never takes anything from another account.
type Owners map[string]Owner

// Of returns the owner of a domain: that of the closest name at or above it.
func (o Owners) Of(name string) Owner {
	return o[host.Closest(name, func(domain string) bool { return o[domain].User != "" })]
}

// Owners returns the owners of all domains, including those of sites that are being deleted.
func (s *Store) Owners(ctx context.Context) (Owners, error) { return get(ctx, s, (*tx).owners) }

func (t *tx) owners() (Owners, error) {
	owners := Owners{}
	return owners, t.each(`SELECT name, user, domain FROM site INDEXED BY site_user JOIN site_name USING (domain)
		UNION ALL SELECT name, user, '' FROM domain_owner`, nil, func(r *sql.Rows) error {
		var name string
		var o Owner
		err := r.Scan(&name, &o.User, &o.Site)
		if owners[name].User != o.User {
			owners[name] = o
		}
		return err
	})
}

// A Holding is a part of an account that exists apart from its sites, such as the mail of one domain.
type Holding struct {
	Part   inventory.Part
	Domain string
	Owner
}

// String returns a phrase such as "the mail of example.org".
func (h Holding) String() string { return "the " + h.Part.Name + " of " + h.Domain }

// Holdings returns the holdings of all accounts and of the cluster, in the order of the inventory.
func (s *Store) Holdings(ctx context.Context) ([]Holding, error) { return get(ctx, s, (*tx).holdings) }

func (t *tx) holdings() (list []Holding, err error) {
	for _, part := range domainParts() {
		table := part.Tables[0]
		names, err := t.names(`(SELECT ` + domainTable(table).domain + ` AS name FROM ` + table + `)`)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			list = append(list, Holding{Part: part, Domain: name})
		}
	}
	if list == nil {
		return nil, nil
	}
	owners, err := t.owners()
	for i := range list {
		list[i].Owner = owners.Of(list[i].Domain)
	}
	return list, err
}

func domainParts() []inventory.Part {
	return lists.Filter(inventory.Parts(), func(p inventory.Part) bool { return p.ByDomain })
}

// assign records the owner of a domain.
func (t *tx) assign(domain, user string) error {
	if err := t.exec(`INSERT INTO domain_owner (name, user) VALUES (?1, ?2) ON CONFLICT DO UPDATE SET user = ?2`, domain, user); err != nil {
		return err
	}
	return t.exec(touchMail) // The mailboxes follow the suspension of their owner.
}

const touchMail = `UPDATE mail_revision SET revision = hex(randomblob(8))`

// pruneOwners forgets the owners of domains of which nothing is left, since these may return for somebody else.
func (t *tx) pruneOwners() error {
	return t.exec(`DELETE FROM domain_owner WHERE ` + lists.Join(domainParts(), " AND ", func(p inventory.Part) string {
		return `name NOT IN (SELECT ` + domainTable(p.Tables[0]).domain + ` FROM ` + p.Tables[0] + `)`
	}))
}

// Queries for the users of suspended accounts. One without sites has the settings of the site that was deleted last.
const (
	suspendedWithoutSites = `SELECT user FROM domain_owner o WHERE NOT EXISTS (SELECT 1 FROM site WHERE user = o.user)
		AND (SELECT json_extract(site, '$.account_suspended') FROM former_site WHERE user = o.user ORDER BY seq DESC LIMIT 1)`
	suspendedAccounts = `SELECT user FROM site WHERE json_extract(spec, '$.account_suspended') UNION ALL ` + suspendedWithoutSites
)

// SuspendedWithoutSites returns the users of the suspended accounts that have only holdings left.
func (s *Store) SuspendedWithoutSites(ctx context.Context) ([]string, error) {
	return getAll(ctx, s, column[string], suspendedWithoutSites)
}

// SuspendWithoutSites sets or lifts the suspension of such an account. Its sites will have that if they are restored.
func (s *Store) SuspendWithoutSites(ctx context.Context, user string, suspended bool) error {
	return s.update(ctx, func(t *tx) error {
		if err := t.exec(`UPDATE former_site SET site = json_set(site, '$.account_suspended', json(?)) WHERE user = ?`, jsonText{suspended}, user); err != nil {
			return err
		}
		return t.exec(touchMail)
	})
}

// suspendedDomains returns the user of each of these domains that belongs to a suspended account.
func (t *tx) suspendedDomains(domains []string) (map[string]string, error) {
	users, err := pairs[string, string](t, `SELECT user, user FROM (`+suspendedAccounts+`)`)
	if len(users) == 0 {
		return nil, err
	}
	owners, err := t.owners()
	suspended := map[string]string{}
	for _, domain := range domains {
		if user := users[owners.Of(domain).User]; user != "" {
			suspended[domain] = user
		}
	}
	return suspended, err
}

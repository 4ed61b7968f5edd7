// Package accounts describes the cluster's accounts, and carries out the plans of package reconcile. Import, clone,
// rollback, restore and iwx-account apply all change the state through its Executor.
package accounts

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/inventory"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// A Catalog has the descriptions of accounts, as the state has them now. The zones and mail domains without an owner
// are those of the user "".
type Catalog struct {
	Accounts map[string]*archive.Account // by user
	Sites    map[string][]*site.Site     // by user, without those that are being deleted
	Owners   state.Owners                // nil if the cluster has neither zones nor mail

	server    *local.Server
	databases *database.Server
}

// Read describes the accounts of some users, or without any, all accounts. Of the others it has only the zones and
// mail. The descriptions lack what AddSecrets adds.
func Read(ctx context.Context, server *local.Server, users ...string) (*Catalog, error) {
	c := &Catalog{Accounts: map[string]*archive.Account{}, server: server}
	rows, err := server.Store.SitesOfUsers(ctx, users)
	if err != nil {
		return nil, err
	}
	c.Sites = lists.Group(state.PresentSites(rows), func(s *site.Site) string { return s.User })
	grants, err := server.Store.MailGrants(ctx)
	if err != nil {
		return nil, err
	}
	for user, list := range c.Sites {
		c.Accounts[user] = archive.Describe(user, list)
		c.Accounts[user].MailGrants = grants[user]
	}
	return c, c.addDomains(ctx)
}

// Of returns the description of a user's account, which is empty if there is none.
func (c *Catalog) Of(user string) *archive.Account {
	if c.Accounts[user] == nil {
		c.Accounts[user] = archive.Describe(user, nil)
	}
	return c.Accounts[user]
}

// OwnerOf returns the description of the account that a domain belongs to.
func (c *Catalog) OwnerOf(domain string) *archive.Account { return c.Of(c.Owners.Of(domain).User) }

func (c *Catalog) addDomains(ctx context.Context) error {
	zones, err := c.server.Store.Zones(ctx)
	if err != nil {
		return err
	}
	domains, addresses, err := c.server.Store.HostedMail(ctx)
	if err != nil || len(zones)+len(domains) == 0 {
		return err
	}
	if c.Owners, err = c.server.Store.Owners(ctx); err != nil {
		return err
	}
	suspended, err := c.server.Store.SuspendedWithoutSites(ctx)
	if err != nil {
		return err
	}
	for _, user := range suspended {
		c.Of(user).AccountSuspended = true
	}
	for _, z := range zones {
		a := c.OwnerOf(z.Name)
		a.Zones = append(a.Zones, z)
	}
	for _, d := range domains {
		a := c.OwnerOf(d.Name)
		a.MailDomains = append(a.MailDomains, archive.MailDomain(d))
	}
	for _, address := range addresses {
		a := c.OwnerOf(mail.Domain(address.Name))
		a.Addresses = append(a.Addresses, address)
	}
	return nil
}

// Adopt returns a copy of a description that also has the present zones and mail of some domains, whoever owns them.
// The Executor decides whether the account may take them.
func (c *Catalog) Adopt(a *archive.Account, domains []string) *archive.Account {
	with, has := *a, lists.Set(a.Domains())
	wanted := lists.Filter(domains, func(name string) bool { return !has[name] })
	for _, name := range lists.Unique(wanted) {
		other := *c.OwnerOf(name)
		other.KeepDomains(func(domain string) bool { return domain == name })
		with.Zones, with.MailDomains = slices.Concat(with.Zones, other.Zones), slices.Concat(with.MailDomains, other.MailDomains)
		with.Addresses = slices.Concat(with.Addresses, other.Addresses)
	}
	return &with
}

// AddPasswords adds the database passwords that are derived to the description of a user.
func (c *Catalog) AddPasswords(user string) (err error) {
	for _, s := range c.Sites[user] {
		if s.Database == "" || s.DatabasePassword != "" {
			continue
		}
		if c.databases == nil {
			if c.databases, err = database.Offline(c.server); err != nil {
				return err
			}
		}
		c.Of(user).Database(s.Database).Password = c.databases.Password(s.OwnDatabase())
	}
	return nil
}

// AddSecrets is AddPasswords, and also adds the certificates with their keys.
func (c *Catalog) AddSecrets(ctx context.Context, user string) error {
	for _, s := range c.Sites[user] {
		if s.Certificate != "" {
			pem, err := c.server.Store.SiteCertificate(ctx, s.Certificate)
			if err != nil {
				return err
			}
			c.Of(user).Site(s.Domain).Certificate = string(pem)
		}
	}
	return c.AddPasswords(user)
}

// Recall describes a user's sites and databases at an earlier time, from the log.
func Recall(ctx context.Context, server *local.Server, user string, at time.Time) (*archive.Account, error) {
	list, err := server.Store.SitesAt(ctx, user, at)
	c := &Catalog{Accounts: map[string]*archive.Account{user: archive.Describe(user, list)}, Sites: map[string][]*site.Site{user: list}, server: server}
	return c.Of(user), errors.Join(err, c.AddPasswords(user))
}

// Dump returns the descriptions of some users' accounts, or without any, of all.
func Dump(ctx context.Context, server *local.Server, users []string, secrets bool) (list []*archive.Account, err error) {
	c, err := Read(ctx, server, users...)
	if err != nil {
		return nil, err
	}
	if delete(c.Accounts, ""); len(users) == 0 {
		users = slices.Sorted(maps.Keys(c.Accounts))
	}
	for _, user := range users {
		if c.Accounts[user] == nil {
			_, err = lifecycle.FindAccount(ctx, server, user)
		} else if secrets {
			err = c.AddSecrets(ctx, user)
		} else {
			inventory.Strip(inventory.Dump, c.Of(user))
		}
		if list = append(list, c.Of(user)); err != nil {
			return nil, err
		}
	}
	return list, nil
}

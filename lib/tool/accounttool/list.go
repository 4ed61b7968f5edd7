package accounttool

import (
	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/inventory"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

type account = *lifecycle.Account

type listVerb struct{ cli.Output }

// Run lists the accounts.
func (v *listVerb) Run(c *cli.Context, server *local.Server) error {
	list, err := lifecycle.Accounts(c, server)
	if err != nil {
		return err
	}
	directory, err := server.Store.MailAsEntered(c)
	if err != nil {
		return err
	}
	return table(directory).Write(c, v.Output, list)
}

func table(directory *mail.Directory) cli.Table[account] {
	byDomain := lists.Group(directory.Addresses, func(a mail.Address) string { return mail.Domain(a.Name) })
	addresses := func(a account) (list []mail.Address) {
		for _, domain := range sites.MailDomains(a.Holdings) {
			list = append(list, byDomain[domain]...)
		}
		return list
	}
	domains := func(part string) func(account) any {
		return func(a account) any {
			list := lists.Filter(a.Holdings, func(held state.Holding) bool { return held.Part.Name == part })
			return lists.Map(list, func(held state.Holding) string { return held.Domain })
		}
	}
	return cli.Table[account]{Singular: "account", Plural: "accounts", Empty: "no accounts yet: iwx-site add example.org", Columns: []cli.Column[account]{
		{Name: "user", Value: func(a account) any { return a.User }},
		{Name: "state", Value: mark},
		{Name: "sites", Value: func(a account) any { return site.Domains(a.Sites) }, Truncate: true},
		{Name: "databases", Value: func(a account) any { return database.Names(site.AllDatabases(a.Sites)) }, Truncate: true},
		{Name: "mail_domains", Value: domains(inventory.Mail), Truncate: true},
		{Name: "addresses", Detail: true, Value: func(a account) any {
			return lists.Map(addresses(a), func(address mail.Address) string { return address.Name })
		}},
		{Name: "database_users", Detail: true, Value: func(a account) any {
			return lists.Map(a.DatabaseUsers, func(u site.DatabaseUser) string { return u.Name })
		}},
		{Name: "zones", Detail: true, Value: domains(inventory.Zone)},
		{Name: "dnssec_keys", Detail: true, Value: domains(inventory.ZoneKey)},
		{Name: "dns_providers", Detail: true, Value: domains(inventory.Provider)},
		{Name: "suspended_separately", Detail: true, Value: func(a account) any { return a.SuspendedParts(addresses(a)) }},
		{Name: "home", Detail: true, Value: func(a account) any { return a.Dir }},
		{Name: "mail_grants", Detail: true, Value: func(a account) any { return a.MailGrants }},
	}}
}

func mark(a account) any {
	switch {
	case a.AccountSuspended:
		return human.Mark{Text: "suspended", Level: human.Warn}
	case a.Rows == nil:
		return human.Mark{Text: "no-sites"}
	case a.Sites == nil:
		return human.Mark{Text: "deleting", Level: human.Warn}
	}
	return human.Mark{Text: "active", Level: human.Good}
}

// Package accounttool is iwx-account(8), which acts on everything that belongs to one customer.
package accounttool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/site"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/view"
)

// Tool returns iwx-account.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-account",
		Summary:  "manage customers with all their sites, databases and mail",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Completer(complete),
		Examples: map[string]string{
			"suspend": `iwx-account suspend ann`,
			"delete":  `iwx-account delete ann --purge`,
			"dump":    `iwx-account dump ann`,
			"apply":   `iwx-account apply --dry-run ann.toml`,
			"split": `iwx-account split --dry-run shop.example shop
				iwx-account split shop.example shop --with-path home/uploads`,
			"assign": `iwx-account assign ann example.net`,
			"grant":  `iwx-account grant agency company.example`,
		},
	}
}

type grammar struct {
	List    listVerb    `cmd:"" journal:"no" help:"List accounts."`
	Show    showVerb    `cmd:"" journal:"no" help:"Show what belongs to an account."`
	Suspend suspendVerb `cmd:"" help:"Suspend an account's sites, logins, cron jobs, databases and mailboxes."`
	Resume  resumeVerb  `cmd:"" help:"Resume an account, except for sites and mailboxes that were suspended separately."`
	Delete  deleteVerb  `cmd:"" help:"Delete an account with its sites, databases, zones and mail addresses."`
	Dump    dumpVerb    `cmd:"" help:"Print the description of accounts as TOML or JSON."`
	Apply   applyVerb   `cmd:"" help:"Create or change accounts to match their descriptions."`
	Split   splitVerb   `cmd:"" help:"Move a site with its databases, mail and zones to a new account."`
	Assign  assignVerb  `cmd:"" help:"Give an account the mail and the zone of a domain."`
	Grant   grantVerb   `cmd:"" help:"Let an account's sites send signed mail as a domain that it does not own."`
	Revoke  revokeVerb  `cmd:"" help:"Revoke an account's grant to send as a domain."`

	StartJobs startJobsVerb `cmd:"" help:"Start the cron jobs, workers and database events of an imported account."`
}

// ProvideServer opens this server for verbs that take it, see cli.Tool.
func (*grammar) ProvideServer(c *cli.Context) (*local.Server, error) {
	return local.OpenManager(c, "accounts can only be managed on the manager")
}

type accountArg struct {
	User string `arg:"" complete:"account" help:"The account's user name."`
}

// complete lists accounts or the domains of holdings for the shell.
func complete(c *cli.Context, kind string) (list []cli.Candidate) {
	server, err := (*grammar)(nil).ProvideServer(c)
	if err != nil {
		return nil
	}
	switch kind {
	case "domain":
		holdings, _ := server.Store.Holdings(c)
		for _, held := range holdings {
			list = lists.AppendNew(list, cli.Candidate{Value: held.Domain, Help: held.User})
		}
	case "account":
		accounts, _ := lifecycle.Accounts(c, server)
		for _, a := range accounts {
			list = append(list, cli.Candidate{Value: a.User, Help: human.JoinAtMost(site.Domains(a.Sites), 3)})
		}
	}
	return list
}

// Package dnstool is iwx-dns(8), which manages the zones that the cluster serves.
package dnstool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/tool/dnsverbs"
	"iwx/lib/tool/view"
)

// Tool returns iwx-dns.
func Tool() cli.Tool {
	examples := dnsverbs.Examples()
	examples["point"] = `iwx-dns point example.org
		iwx-dns point example.org --mail`
	examples["reset"] = `iwx-dns reset example.org www A`
	examples["check"] = `iwx-dns check`
	examples["sign"] = `iwx-dns sign example.org`
	examples["provider set"] = `iwx-dns provider set cloudflare example.org example.net
		iwx-dns provider set /root/dns-hook example.com --credentials /root/dns.env`
	return cli.Tool{
		Name:     "iwx-dns",
		Summary:  "manage DNS zones and records",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Completer(dnsverbs.Complete),
		Examples: examples,
	}
}

type grammar struct {
	dnsverbs.Verbs
	Reset    resetVerb  `cmd:"" group:"repair" help:"Replace your records of a name and type with the generated ones."`
	Check    checkVerb  `cmd:"" journal:"no" help:"Find records that disagree with the cluster, and stale secondaries."`
	Point    pointVerb  `cmd:"" help:"Point the names of sites, or the mail, to the cluster instead of the former host."`
	Sign     signVerb   `cmd:"" help:"Turn on DNSSEC, and print the DS record for the registrar."`
	Unsign   unsignVerb `cmd:"" help:"Turn off DNSSEC."`
	Provider struct {
		List   providerListVerb   `cmd:"" journal:"no" help:"List the zones at outside providers."`
		Set    providerSetVerb    `cmd:"" help:"Let iwx validate certificates in zones at a provider."`
		Delete providerDeleteVerb `cmd:"" help:"Forget the provider of zones, with its credentials."`
	} `cmd:"" help:"Manage the outside DNS providers through which certificates are validated."`
}

// ProvideServer opens this server for verbs that take it, see cli.Tool.
func (*grammar) ProvideServer(c *cli.Context) (*local.Server, error) { return dnsverbs.Open(c) }

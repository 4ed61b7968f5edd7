// Package dnstool is iwx-dns(8), which manages the zones that the cluster serves.
package dnstool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/tool/view"
)

// Tool returns iwx-dns.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-dns",
		Summary:  "manage DNS zones and records",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Completer(complete),
		Examples: map[string]string{
			"list": `iwx-dns list
				iwx-dns list example.org`,
			"add": `iwx-dns add example.org shop A 192.0.2.10
				iwx-dns add example.org @ TXT 'v=spf1 mx -all'
				iwx-dns add example.org @ MX 20 mail.example.net
				iwx-dns add example.org - <mail.txt`,
			"edit": `iwx-dns edit example.org www A 192.0.2.11
				iwx-dns edit example.org @ MX --ttl 1h
				iwx-dns edit example.org --ttl 60`,
			"delete": `iwx-dns delete example.org shop
				iwx-dns delete example.org @ MX 20 mail.example.net
				iwx-dns delete example.net --yes`,
			"import": `iwx-dns import example.net.zone
				iwx-dns import --zone example.org - <old.zone`,
			"export":  `iwx-dns export example.org >example.org.zone`,
			"adopt":   `iwx-dns adopt example.net`,
			"release": `iwx-dns release example.net`,
			"point": `iwx-dns point example.org
				iwx-dns point example.org --mail`,
			"reset": `iwx-dns reset example.org www A`,
			"check": `iwx-dns check`,
			"sign":  `iwx-dns sign example.org`,
			"provider set": `iwx-dns provider set cloudflare example.org example.net
				iwx-dns provider set /root/dns-hook example.com --credentials /root/dns.env`,
		},
	}
}

type grammar struct {
	List     listVerb    `cmd:"" journal:"no" help:"List the zones, or the records of one zone."`
	Add      addVerb     `cmd:"" help:"Add a record."`
	Edit     editVerb    `cmd:"" help:"Replace the records with a given name and type, or change their TTL."`
	Delete   deleteVerb  `cmd:"" help:"Delete records or a zone."`
	Import   importVerb  `cmd:"" help:"Import a zone from a zone file."`
	Export   exportVerb  `cmd:"" journal:"no" help:"Print a zone in zone file format."`
	Adopt    adoptVerb   `cmd:"" help:"Serve a manually maintained BIND zone from the nodes too."`
	Release  releaseVerb `cmd:"" help:"Stop serving an adopted zone on the nodes."`
	Reset    resetVerb   `cmd:"" group:"repair" help:"Replace your records of a name and type with the generated ones."`
	Check    checkVerb   `cmd:"" journal:"no" help:"Find records that disagree with the cluster, and stale secondaries."`
	Point    pointVerb   `cmd:"" help:"Point the names of sites, or the mail, to the cluster instead of the former host."`
	Sign     signVerb    `cmd:"" help:"Turn on DNSSEC, and print the DS record for the registrar."`
	Unsign   unsignVerb  `cmd:"" help:"Turn off DNSSEC."`
	Provider struct {
		List   providerListVerb   `cmd:"" journal:"no" help:"List the zones at outside providers."`
		Set    providerSetVerb    `cmd:"" help:"Let iwx validate certificates in zones at a provider."`
		Delete providerDeleteVerb `cmd:"" help:"Forget the provider of zones, with its credentials."`
	} `cmd:"" help:"Manage the outside DNS providers through which certificates are validated."`
}

// ProvideServer opens this server for verbs that take it, see cli.Tool.
func (*grammar) ProvideServer(c *cli.Context) (*local.Server, error) { return open(c) }

// open opens this server, which has to be the manager.
func open(c *cli.Context) (*local.Server, error) {
	return local.OpenManager(c, "zones can only be changed on the manager")
}

package dnstool

import (
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/sys/fault"
)

type checkVerb struct {
	cli.Output
	Zones []string `arg:"" optional:"" name:"zone" complete:"zone" help:"Zones to check (default: all)."`
}

// Run lists the findings, and fails if one of them cannot be intended.
func (v *checkVerb) Run(c *cli.Context, server *local.Server) error {
	z, err := dnsops.Read(c, server)
	if err != nil {
		return err
	}
	for i, name := range v.Zones {
		zone, err := z.Named(c, name)
		if err != nil {
			return err
		}
		v.Zones[i] = zone.Name
	}
	if z.BIND() == nil {
		return fault.Hint(fault.New(fault.Failed, "iwx does not serve DNS here"), "to check a domain in the public DNS: iwx-mail check DOMAIN")
	}
	found, err := dnsops.Review(c, server, v.Zones...)
	if err != nil {
		return err
	}
	found = append(z.Unbuildable(v.Zones...), found...)
	for _, stale := range dnsops.Secondaries(c, server) {
		found = append(found, dns.Finding{Kind: dns.Broken, Domain: stale.Item, Detail: stale.Detail, Hint: stale.Hint})
	}
	err = cli.Table[dns.Finding]{Singular: "finding", Plural: "findings", Empty: "the zones agree with the cluster", Columns: []cli.Column[dns.Finding]{
		{Name: "name", Value: func(f dns.Finding) any { return f.Domain }},
		{Name: "kind", Value: func(f dns.Finding) any { return f.Kind }},
		{Name: "detail", Value: func(f dns.Finding) any { return f.Detail }, Wrap: true},
		{Name: "hint", Value: func(f dns.Finding) any { return strings.ReplaceAll(f.Hint, "\n", "; ") }, Wrap: true},
	}}.Write(c, v.Output, found)
	if err == nil && slices.ContainsFunc(found, func(f dns.Finding) bool { return f.Kind == dns.Broken }) {
		return fault.New(fault.Unhealthy, "some zones, records or name servers do not work")
	}
	return err
}

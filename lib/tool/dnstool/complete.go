package dnstool

import (
	"maps"
	"slices"

	"iwx/lib/cli"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/tool/view"
)

// complete offers zones to the shell, and the records of the zone on the command line.
func complete(c *cli.Context, kind string) []cli.Candidate {
	server, err := open(c)
	if err != nil {
		return nil
	}
	if kind == "provider-zone" {
		providers, _ := server.Store.DNSProviders(c)
		return view.Offer(slices.Sorted(maps.Keys(providers)))
	}
	z, err := dnsops.Read(c, server)
	if err != nil {
		return nil
	}
	var names []string
	if kind == "record-type" {
		names = []string{"A", "AAAA", "CAA", "CNAME", "MX", "NS", "SRV", "TXT"}
	}
	for _, zone := range z.List {
		if kind == "zone" {
			names = append(names, zone.Name)
		} else if kind == "record" && slices.Contains(c.Args, zone.Name) {
			sets, _ := zone.Compose(z.Defaults)
			for _, set := range sets {
				names = append(names, set.Name)
			}
		}
	}
	return view.Offer(names)
}

package dnstool

import (
	"cmp"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
)

type resetVerb struct {
	Zone string `arg:"" complete:"zone" help:"Zone name."`
	Name string `arg:"" complete:"record" help:"Record name, relative to the zone; @ is the zone itself."`
	Type string `arg:"" complete:"record-type" help:"Record type."`
}

// Run undoes the administrator's changes to one set, and prints the difference.
func (v *resetVerb) Run(c *cli.Context, server *local.Server) error {
	z, zone, err := dnsops.Lock(c, server, v.Zone)
	if err != nil {
		return err
	}
	name, nameErr := dns.ParseName(zone.Name, v.Name)
	kind, typeErr := dns.ParseType(v.Type)
	before, err := zone.Compose(z.Defaults)
	if err = cmp.Or(nameErr, typeErr, err); err != nil {
		return err
	}
	changes := len(zone.Sets)
	if zone.Reset(name, kind); len(zone.Sets) == changes {
		c.Notef("zone %s has no changes to %s %s; nothing changed", zone.Name, name, kind)
		return nil
	}
	if err = zone.Check(z.Defaults, before); err == nil {
		err = dnsops.Save(c, z, zone, nil)
	}
	if err == nil {
		c.Notef("reset %s %s in zone %s", name, kind, zone.Name)
		z.Report(zone, before)
	}
	return err
}

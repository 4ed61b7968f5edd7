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
	changed, err := zone.Revert(z.Defaults, dns.Key{Name: name, Type: kind})
	if err != nil {
		return err
	}
	if !changed {
		c.Notef("zone %s has no changes to %s %s; nothing changed", zone.Name, name, kind)
		return nil
	}
	if err := zone.Check(z.Defaults, before); err != nil {
		return err
	}
	watch := z.Watch(c, zone.Name)
	if err := dnsops.Save(c, z, zone, nil); err != nil {
		return err
	}
	c.Notef("reset %s %s in zone %s", name, kind, zone.Name)
	z.Report(zone, before)
	watch.Report(c, func(f dns.Finding) bool { return f.Domain == zone.Absolute(name) && f.IsAboutAddress() })
	return nil
}

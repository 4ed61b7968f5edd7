package dnstool

import (
	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type pointVerb struct {
	Mail   bool     `help:"Point the MX record and the mail server's name here, instead of the sites."`
	DryRun bool     `help:"Show which records would be replaced, without changing anything."`
	Zone   string   `arg:"" complete:"zone" help:"Zone name."`
	Names  []string `arg:"" optional:"" name:"name" complete:"record" help:"Point only these names here, relative to the zone."`
}

// Run replaces the records that lead to a former host. It prints them, so that they can be added again.
func (v *pointVerb) Run(c *cli.Context, server *local.Server) error {
	if v.Mail && v.Names != nil {
		return fault.Hint(fault.New(fault.Usage, "--mail cannot be combined with names"), "iwx-dns point %s --mail", v.Zone)
	}
	z, zone, err := dnsops.Lock(c, server, v.Zone)
	if err != nil {
		return err
	}
	for i := range v.Names {
		if v.Names[i], err = dns.ParseName(zone.Name, v.Names[i]); err != nil {
			return err
		}
	}
	var removed []string
	if v.Mail {
		removed, err = z.PointMail(zone)
	} else if len(zone.SiteNames()) == 0 {
		err = fault.Hint(fault.New(fault.Failed, "no site has a name in zone %s", zone.Name), "iwx-site add %s", zone.Name)
	} else {
		removed, err = z.PointSites(zone, v.Names)
	}
	done := "replaced"
	switch {
	case err != nil || removed == nil || v.DryRun:
		done = "would replace"
	case v.Mail:
		err = z.GenerateMail(c, zone)
	default:
		err = dnsops.Save(c, z, zone, nil)
	}
	if err != nil {
		return err
	}
	for _, record := range removed {
		c.Notef("%s %s", done, record)
	}
	if names := dnsops.StillAt(zone, removed); names != nil {
		c.Notef("note: these names still point to the former host: %s", human.JoinAtMost(names, 10))
	}
	if removed == nil {
		c.Notef("zone %s already points here; nothing changed", zone.Name)
	}
	if v.Mail && !v.DryRun {
		return dnsops.Warn(c, server, zone.Name)
	}
	return nil
}

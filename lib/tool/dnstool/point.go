package dnstool

import (
	"slices"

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
	watch := z.Watch(c, zone.Name)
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
	if v.DryRun && removed != nil {
		return nil
	}
	remaining := watch.Report(c, func(f dns.Finding) bool { return v.concerns(zone, f) })
	switch {
	case removed == nil && remaining == 0:
		c.Notef("zone %s already points here; nothing changed", zone.Name)
	case removed == nil:
		c.Notef("zone %s has no records to replace; nothing changed", zone.Name)
	}
	return nil
}

// concerns reports whether a finding is about something that the command was to point here.
func (v *pointVerb) concerns(zone *dns.Zone, f dns.Finding) bool {
	if v.Mail {
		return f.IsAboutMail() && zone.MailDomain(f.Domain) != nil
	}
	names := v.Names
	if names == nil {
		names = zone.SiteNames()
	}
	return f.IsAboutAddress() && dns.Within(f.Domain, zone.Name) && slices.Contains(names, zone.Relative(f.Domain))
}

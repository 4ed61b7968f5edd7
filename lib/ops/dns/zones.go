package dns

import (
	"context"
	"slices"

	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/host"
)

// allZones returns the zones of the sites, and those that an administrator has added. It leaves out
// sites that are being deleted, and zones that are in BIND by hand.
func allZones(ctx context.Context, s *local.Server) ([]dns.Zone, error) {
	names, err := s.Store.SiteNames(ctx)
	if err != nil {
		return nil, err
	}
	edited, err := s.Store.Zones(ctx)
	if err != nil {
		return nil, err
	}
	return ZonesOf(ctx, s, names, edited)
}

// ZonesOf returns the zones for the given names of sites and the zones that an administrator has edited or
// added, with the TXT records of ACME challenges. It leaves out zones that are in BIND by hand.
func ZonesOf(ctx context.Context, s *local.Server, names []string, edited []dns.Zone) ([]dns.Zone, error) {
	adopted, err := s.Store.AdoptedZones(ctx)
	if err != nil {
		return nil, err
	}
	keys, err := s.Store.ZoneKeys(ctx)
	if err != nil {
		return nil, err
	}
	for name, key := range keys { // A signed zone must not merge into one above it, which happens unless it is stored.
		if key.Active && !slices.ContainsFunc(edited, func(z dns.Zone) bool { return z.Name == name }) {
			edited = append(slices.Clip(edited), dns.Zone{Name: name})
		}
	}
	challenges, err := s.Store.ACMERecords(ctx)
	if err != nil {
		return nil, err
	}
	zones := dns.Needed(names, edited, adopted)
	index := dns.IndexOf(zones)
	domains, err := s.Store.ZoneMailWhere(ctx, func(name string) bool { return index.Of(name) != nil })
	for _, stored := range domains {
		zone, d := index.Of(stored.Name), MailDomain(stored.HostedDomain)
		d.Copied = stored.Copied
		zone.Mail = append(zone.Mail, d)
	}
	dns.AddTexts(zones, challenges)
	for i := range zones {
		z := &zones[i]
		if z.Key, z.Week = nil, 0; keys[z.Name].Active {
			z.Key, z.Week = keys[z.Name].Key, dns.SigningWeek(z.Name, s.Now())
		}
	}
	return zones, err
}

// MailDomain returns what zones need to know of a mail domain.
func MailDomain(d mail.HostedDomain) dns.MailDomain {
	record, _ := mail.KeyRecord(d.Key) // A domain without a key has no record.
	return dns.MailDomain{Name: d.Name, SendOnly: d.SendOnly, Selector: mail.Selector, DKIM: record}
}

// ZoneDefaults returns the template of the zones, and the values for it that come from this
// cluster.
func ZoneDefaults(ctx context.Context, s *local.Server, c *desired.Cluster) (*dns.Defaults, error) {
	template, err := desired.ZoneTemplate(s)
	in := c.ZoneValues(template)
	if err == nil && c.Mail.Revision != "" {
		err = AddSenders(ctx, s, c, in)
	}
	return in, err
}

// AddSenders sets the SPF mechanisms, which ZoneDefaults leaves out while the cluster has no mail domain.
func AddSenders(ctx context.Context, s *local.Server, c *desired.Cluster, in *dns.Defaults) error {
	sources := in.Managers.Present // The standby sends after a takeover. A broken Postfix must not hold up the zones.
	if outgoing, err := mailserver.FindOutgoing(ctx, s.Root); err == nil {
		sources = append(outgoing.Public(c.Config.Cluster), sources[1:]...)
	}
	in.Senders = nil
	for i, addr := range sources {
		if host.IsPublic(addr) && !slices.Contains(sources[:i], addr) {
			in.Senders = append(in.Senders, dns.SPFTerm(addr))
		}
	}
	relay, err := s.Store.SmartHost(ctx)
	if relay != nil {
		in.Relay = relay.SPFTerms()
	}
	return err
}

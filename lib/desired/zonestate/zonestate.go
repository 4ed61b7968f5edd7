// Package zonestate reads the zones from the state, and tells the user which of their answers a change has made worse.
// It imports no driver, so that iwx-lb can use it too. Package ops/dns changes and serves the zones.
package zonestate

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// Serves reports whether BIND serves the zones here.
func Serves(server *local.Server) bool {
	return server.Config.DNS.Provider != "none" && host.HasBIND(server.Root)
}

// All returns the zones of the sites, and those that an administrator has added. It leaves out
// sites that are being deleted, and zones that are in BIND by hand.
func All(ctx context.Context, s *local.Server) ([]dns.Zone, error) {
	names, err := s.Store.SiteNames(ctx)
	if err != nil {
		return nil, err
	}
	edited, err := s.Store.Zones(ctx)
	if err != nil {
		return nil, err
	}
	return Of(ctx, s, names, edited)
}

// Of returns the zones for the given names of sites and the zones that an administrator has edited or
// added, with the TXT records of ACME challenges. It leaves out zones that are in BIND by hand.
func Of(ctx context.Context, s *local.Server, names []string, edited []dns.Zone) ([]dns.Zone, error) {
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
		d.Moved = stored.Moved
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
	return dns.MailDomain{Name: d.Name, SendOnly: d.SendOnly, Filtered: d.Filtered, Selector: mail.Selector, DKIM: record}
}

// Related returns the names of sites and the edited zones from which the zones of some names are made: all that
// end with the same two labels, or with the same last label if that is a zone itself. No site has only one label.
func Related(ctx context.Context, store *state.Store, names []string) (sites []string, edited []dns.Zone, err error) {
	tops := map[string]bool{} // false for a last label that is no zone
	for _, name := range names {
		labels := strings.Split(name, ".")
		last := labels[len(labels)-1]
		if _, asked := tops[last]; !asked {
			zone, err := store.Zone(ctx, last)
			if err != nil {
				return nil, nil, err
			}
			tops[last] = zone != nil
		}
		tops[strings.Join(labels[max(0, len(labels)-2):], ".")] = true
	}
	within := func(name string) bool {
		return host.Closest(name, func(domain string) bool { return tops[domain] }) != ""
	}
	if sites, err = store.SiteNames(ctx); err != nil {
		return nil, nil, err
	}
	edited, err = store.ZonesWhere(ctx, within)
	return slices.DeleteFunc(sites, func(name string) bool { return !within(name) }), edited, err
}

// Defaults returns the template of the zones and this cluster's values for it, except for the addresses that send mail.
// Call it before reading any zone, since it converts those of an earlier version.
func Defaults(ctx context.Context, s *local.Server, c *desired.Cluster) (*dns.Defaults, error) {
	template, err := desired.ZoneTemplate(s)
	if err != nil {
		return nil, err
	}
	defaults := c.ZoneValues(template)
	return defaults, upgrade(ctx, s, c, defaults)
}

// upgrade converts the zones of an earlier version, if that has not happened yet. The state's migration cannot do it,
// because the answers depend on the settings and the template too.
func upgrade(ctx context.Context, s *local.Server, c *desired.Cluster, defaults *dns.Defaults) error {
	due, err := s.Store.ZonesNeedUpgrade(ctx)
	if err != nil || !due {
		return err
	}
	zones, err := All(ctx, s)
	if err != nil {
		return err
	}
	var changed []dns.Zone
	for _, zone := range zones {
		if zone.Upgrade(defaults) {
			changed = append(changed, zone)
		}
	}
	return s.Store.UpgradeZones(ctx, changed, presentAddresses(c, defaults))
}

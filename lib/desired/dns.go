package desired

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"net/netip"
	"path/filepath"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/dns"
	"iwx/lib/dns/bind"
	"iwx/lib/dns/dnsitem"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// DNS has the configuration of the cluster's name servers, and what its zones are made from beside
// the cluster itself. If it is nil, iwx does not change BIND.
type DNS struct {
	Revision uint64 // of the zones in the state
	Template string // of a site's zone; "" is the built-in one
	Fault    string // why the template cannot be read; the item's applier reports it

	Keys map[string]string // state.TransferKeys

	Outside      []dnsitem.Peer // dns.secondaries
	OutsideFault string         // why their key cannot be used; the item's applier reports it
}

// loadDNS reads what the zones are made from, and creates missing keys for zone transfers. It returns nil if
// iwx does not manage BIND: dns.provider is "none", or it is unset and BIND is missing or there is no zone.
func loadDNS(ctx context.Context, s *local.Server, members []cluster.Registration) (*DNS, error) {
	provider := s.Config.DNS.Provider
	if provider == "none" || provider == "" && !host.HasBIND(s.Root) {
		return nil, nil
	}
	revision, some, err := s.Store.ZonesRevision(ctx)
	if err != nil || provider == "" && !some {
		return nil, err
	}
	d := &DNS{Revision: revision}
	if d.Template, err = zoneTemplate(s); err != nil {
		d.Fault = err.Error()
	}
	if d.Outside, err = outsideServers(ctx, s); err != nil {
		d.OutsideFault = fault.Message(err)
	}
	var nodes []string
	for i := range members {
		if !members[i].SharesKey { // a daemon of the first release takes any key in the state for the one of all
			nodes = append(nodes, members[i].ID)
		}
	}
	d.Keys, err = s.Store.TransferKeys(ctx, nodes, func() string {
		key := make([]byte, sha256.Size) // the size of the hash, RFC 2104 §3
		_, _ = rand.Read(key)            // it never fails
		return base64.StdEncoding.EncodeToString(key)
	})
	return d, err
}

// outsideServers returns the secondary name servers outside the cluster.
func outsideServers(ctx context.Context, s *local.Server) (list []dnsitem.Peer, err error) {
	settings := &s.Config.DNS
	if len(settings.Secondaries) == 0 {
		return nil, nil
	}
	if settings.UnsignedTransfers {
		list = lists.Map(settings.Secondaries, func(addr string) dnsitem.Peer { return dnsitem.Peer{Addr: netip.MustParseAddr(addr)} })
	}
	if settings.TransferKey == "" {
		return list, settings.CheckTransfers()
	}
	var key dnsitem.Key
	text, err := input.ReadFile(ctx, filepath.Join("/", s.Root, settings.TransferKey), 64<<10)
	if err == nil {
		key, err = dnsitem.ParseKey(input.Text(text))
	}
	if err != nil {
		return nil, fault.Errorf("cannot send zones to dns.secondaries: dns.transfer_key: %w", err)
	}
	for _, addr := range settings.Secondaries {
		list = append(list, dnsitem.Peer{Addr: netip.MustParseAddr(addr), Key: key})
	}
	return list, nil
}

// Zones returns the zones of the sites, and those that an administrator has added. It leaves out
// sites that are being deleted, and zones that are in BIND by hand.
func (c *Cluster) Zones(ctx context.Context, s *local.Server) ([]dns.Zone, error) {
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

// BINDZone returns a zone as BIND gets it. text is the result of dns.Render.
func BINDZone(z *dns.Zone, text func(serial uint32) string) bind.Zone {
	served := bind.Zone{Name: z.Name, Text: text, Shift: z.Shift}
	if z.Key != nil {
		served.Signer = &bind.Signer{DNSKEY: z.Key.DNSKEY(), Tag: z.Key.Tag(), Private: z.Key.Private, Week: z.Week}
	}
	return served
}

// Primary returns the configuration of the manager's BIND with all zones rendered, nil if BIND is
// not used.
func (c *Cluster) Primary(ctx context.Context, s *local.Server) (*bind.Primary, error) {
	return c.primary(ctx, s, func(*dns.Zone, *dns.Defaults) bool { return false })
}

// primary returns the configuration of the manager's BIND, nil if BIND is not used. It does not render the
// zones for which unchanged returns true, and leaves their Text nil: thousands would take a second. Zones
// that cannot be rendered go into Refused.
func (c *Cluster) primary(ctx context.Context, s *local.Server, unchanged func(*dns.Zone, *dns.Defaults) bool) (*bind.Primary, error) {
	if c.DNS == nil {
		return nil, nil
	}
	adopted, err := s.Store.AdoptedZones(ctx)
	if err != nil {
		return nil, err
	}
	zones, err := c.Zones(ctx, s)
	if err != nil {
		return nil, err
	}
	defaults, err := c.ZoneDefaults(ctx, s)
	if err != nil {
		return nil, err
	}
	p := &bind.Primary{Refused: bind.Refused{}, Others: adopted, Secondaries: c.secondaries(), Key: c.transferKey(nil), Fault: c.DNS.OutsideFault}
	p.Zones = slices.Grow(p.Zones, len(zones))
	for i := range zones {
		if unchanged(&zones[i], defaults) {
			p.Zones = append(p.Zones, bind.Zone{Name: zones[i].Name})
			continue
		}
		text, err := dns.Render(&zones[i], defaults)
		if err != nil {
			p.Refused[zones[i].Name] = fault.Message(err)
		}
		p.Zones = append(p.Zones, BINDZone(&zones[i], text))
	}
	return p, nil
}

// secondaries returns the servers that transfer the zones: those outside the cluster, and then the nodes.
func (c *Cluster) secondaries() []dnsitem.Peer {
	list := slices.Clone(c.DNS.Outside)
	for i := range c.Members {
		if n := &c.Members[i]; n.Address.IsValid() {
			list = append(list, dnsitem.Peer{Addr: n.Address, Key: c.transferKey(n)})
		}
	}
	return list
}

// transferKey returns the key for zone transfers of a node, or of the manager for nil.
func (c *Cluster) transferKey(n *cluster.Registration) dnsitem.Key {
	if n == nil || n.SharesKey {
		return dnsitem.Key{Name: dnsitem.KeyName, Secret: c.DNS.Keys[""]}
	}
	return dnsitem.Key{Name: n.Name + "." + dnsitem.KeyName, Secret: c.DNS.Keys[n.ID]}
}

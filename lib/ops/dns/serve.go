package dns

import (
	"context"
	"reflect"
	"slices"
	"time"

	"iwx/lib/desired"
	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/dns/bind"
	"iwx/lib/local"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
)

// NameServer returns the BIND of this server. It fails if none is installed.
func NameServer(s *local.Server, now func() time.Time) (*bind.Server, error) {
	b := bind.Find(s.Root, now)
	if b == nil {
		return nil, bind.Missing()
	}
	b.Address, b.Systemd = s.Identity.Address, !s.Sandboxed()
	return b, nil
}

// ServeZones makes the manager's BIND serve the present zones, and returns those that are refused. It does
// not write the files of zones that are equal to one of known. The caller holds the lock of the profile, or
// is its applier.
func ServeZones(ctx context.Context, s *local.Server, now func() time.Time, known ...dns.Zone) (bind.Refused, error) {
	former := dns.IndexOf(known)
	b, want, err := wantedBIND(ctx, s, now, func(b *bind.Server, z *dns.Zone, _ *dns.Defaults) bool {
		return former[z.Name] != nil && reflect.DeepEqual(former[z.Name], z) && b.ZoneStamp(z.Name) != ""
	})
	if err != nil || want == nil {
		return nil, err
	}
	return b.Serve(ctx, want)
}

// wantedBIND returns the manager's BIND and its desired configuration, both nil if BIND is not used. Zones for
// which unchanged returns true are not rendered. It reads the settings again: the appliers of a daemon have
// those from its start.
func wantedBIND(ctx context.Context, s *local.Server, now func() time.Time, unchanged func(*bind.Server, *dns.Zone, *dns.Defaults) bool) (*bind.Server, *bind.Primary, error) {
	config, err := conf.Load(ctx, s.Paths.Config)
	if err != nil {
		return nil, nil, err
	}
	fresh := *s
	fresh.Config = config
	c, err := desired.Load(ctx, &fresh)
	if err != nil || c.DNS == nil {
		return nil, nil, err
	}
	b, err := NameServer(s, now)
	if err != nil {
		return nil, nil, err
	}
	want, err := renderPrimary(ctx, s, c, func(z *dns.Zone, in *dns.Defaults) bool { return unchanged(b, z, in) })
	return b, want, err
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
func Primary(ctx context.Context, s *local.Server, c *desired.Cluster) (*bind.Primary, error) {
	return renderPrimary(ctx, s, c, func(*dns.Zone, *dns.Defaults) bool { return false })
}

// renderPrimary returns the configuration of the manager's BIND, nil if BIND is not used. It does not render the
// zones for which unchanged returns true, and leaves their Text nil: thousands would take a second. Zones
// that cannot be rendered go into Refused.
func renderPrimary(ctx context.Context, s *local.Server, c *desired.Cluster, unchanged func(*dns.Zone, *dns.Defaults) bool) (*bind.Primary, error) {
	if c.DNS == nil {
		return nil, nil
	}
	adopted, err := s.Store.AdoptedZones(ctx)
	if err != nil {
		return nil, err
	}
	defaults, err := ZoneDefaults(ctx, s, c)
	if err != nil {
		return nil, err
	}
	zones, err := zonestate.All(ctx, s)
	if err != nil {
		return nil, err
	}
	p := &bind.Primary{Refused: bind.Refused{}, Others: adopted, Secondaries: c.Secondaries(), Key: c.TransferKey(nil), Fault: c.DNS.OutsideFault}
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

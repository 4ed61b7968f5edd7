package dns

import (
	"context"
	"slices"

	"iwx/lib/desired"
	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/host"
)

// ZoneDefaults returns the template of the zones, and the values for it that come from this
// cluster.
func ZoneDefaults(ctx context.Context, s *local.Server, c *desired.Cluster) (*dns.Defaults, error) {
	in, err := zonestate.Defaults(ctx, s, c)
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

package appliers

import (
	"net/netip"

	"iwx/lib/converge/firewall"
	"iwx/lib/desired"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/relay"
	"iwx/lib/lb/relay/relayhost"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

// networkAppliers returns the appliers of the health endpoint, the relay, the firewall and the virtual IPs. Below
// another root directory, the machine is not changed, and an administrator starts the endpoint by hand.
func networkAppliers(s *local.Server) []desired.Applier {
	health := &endpoint.Applier{Files: endpoint.Files(s.Health)}
	list := []desired.Applier{{Kind: endpoint.Kind, Applier: health, Limit: desired.UnitsLimit}}
	list = append(list, desired.Applier{Kind: relay.Kind, Applier: relayhost.Applier{Paths: s.Paths}, Limit: desired.UnitsLimit})
	if s.Sandboxed() {
		return list
	}
	health.Systemctl = systemd.Do
	addresses := &vip.Applier{
		ChangesFile: s.Addresses, Sys: "/proc/sys", Own: func() netip.Addr { return s.Identity.Address },
		ProbeAddress: host.ProbeAddress, Announce: host.Announce, Command: command.Run,
	}
	return append(list,
		desired.Applier{Kind: firewall.Kind, Applier: firewall.Applier{}},
		desired.Applier{Kind: vip.Kind, Applier: addresses},
	)
}

package relayhost

import (
	"fmt"
	"net/netip"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/lb/relay"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// shortTimeouts returns the rules by which connection tracking forgets the hops of a relayed connection soon after they have
// closed. The kernel copies its other timeouts into such a policy, so it must apply to no other connection.
func shortTimeouts(spec relay.Spec) string {
	services := lb.Proxiable()
	relayPorts, sidePorts := portSet(lb.ProxyPorts(services)), portSet(lists.Map(lb.Ports(services), lb.SidePort))
	var policies, arriving, leaving string
	for _, addr := range destinations(spec) {
		family, protocol := firewall.Family(addr), "ipv6"
		if addr.Is4() {
			protocol = "ipv4"
		}
		policies += fmt.Sprintf("ct timeout short_%s { protocol tcp; l3proto %[1]s; policy = { time_wait: 2, close: 2 }; }\n", family)
		shorten := func(match string) string {
			return fmt.Sprintf("ct state new meta nfproto %s %s ct timeout set short_%s\n", protocol, match, family)
		}
		arriving += shorten("ct status dnat tcp dport " + sidePorts) // from a visitor to HAProxy
		leaving += shorten(fmt.Sprintf("ct mark %#x", mark))         // from the relay to a service
		if addr != spec.Addr {
			continue
		}

		// These lead from HAProxy to a relay.
		arriving += shorten(fmt.Sprintf("%s daddr %s tcp dport %s", family, addr, relayPorts))
		servers := lists.Filter(spec.Cluster, func(network netip.Prefix) bool { return network.Addr().Is4() == addr.Is4() })
		servers = lists.AppendNew(servers, host.Single(addr))
		leaving += shorten(fmt.Sprintf("%s daddr { %s } tcp dport %s", family, lists.Join(servers, ", ", netip.Prefix.String), relayPorts))
	}
	const afterNAT = -95 // and before the diversion to HAProxy restores the port
	return policies + firewall.Chain("filter", "prerouting", afterNAT, arriving) + firewall.Chain("filter", "output", afterNAT, leaving)
}

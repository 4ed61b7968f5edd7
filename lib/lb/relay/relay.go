// Package relay lets the services of a server see their real clients behind a balancer that is a proxy.
//
//	visitor -> HAProxy -> PROXY protocol to port 10443 -> relay -> port 443, from the visitor's address
//
// The relay reads the header ("The PROXY protocol", versions 1 and 2), and connects to the ordinary port from the address
// in it (IP_TRANSPARENT, ip(7)). The service needs no configuration, and no packet with a foreign source leaves the
// server. Package relayhost routes the replies back to the relay, and starts it.
package relay

import (
	"crypto/sha256"
	"net/netip"

	"iwx/lib/converge"
	"iwx/lib/sys/host"
)

// Kind is the kind of the profile's item for the relay.
const Kind = "relay"

// Spec is the content of that item.
type Spec struct {
	Addr  netip.Addr `json:"addr"`  // the server's own: the relay listens there, and connects to it
	Ports []uint16   `json:"ports"` // of the services; the relay listens at their lb.Service.ProxyPort

	// BothFamilies says that visitors may have the other IP version than Addr. They then arrive at its StandIn.
	BothFamilies bool `json:"both_families,omitempty"`

	// Managers may connect if their headers have the Key, since customers' programs share their addresses.
	Managers []netip.Prefix `json:"managers,omitempty"`
	Key      string         `json:"key,omitempty"`
	Proxies  []netip.Prefix `json:"proxies,omitempty"` // external balancers, which need no key

	// ProbeFrom is the address of another server, from which the relay probes its services. A firewall that admits the
	// cluster lets it pass, and its replies need the same rules as a visitor's. It is zero if there is no such server.
	ProbeFrom netip.Addr `json:"probe_from,omitzero"`

	// FollowsUFW applies ufw's allow-lists and rate limits to the visitors. A rule for Cluster makes no allow-list.
	FollowsUFW bool           `json:"follows_ufw,omitempty"`
	Cluster    []netip.Prefix `json:"cluster,omitempty"`

	// On a server whose address is enough for some relay, the users SiteUIDs ("20000-29999") cannot connect to the
	// relays of the Servers.
	SiteUIDs string       `json:"site_uids,omitempty"`
	Servers  []netip.Addr `json:"servers,omitempty"`
}

// OneMachine reports whether the cluster runs on loopback addresses, as the demo does. Its visitors have such addresses
// too, and relaying them needs neither privileges nor rules.
func (s *Spec) OneMachine() bool { return s.Addr.IsLoopback() }

// Item returns the item for a spec.
func Item(spec Spec) (converge.Item, error) { return converge.Make(Kind, "clients", spec) }

// StandIn returns the address at which visitors reach a service if their IP version is not that of the server. It is not
// the loopback address, where services often have pages that are not for visitors.
func StandIn(is4 bool) netip.Addr {
	if is4 {
		return netip.MustParseAddr("240.0.0.2")
	}
	return netip.MustParseAddr("fd69:7778:7265::2")
}

// Stranger returns an address that no server has and no rule trusts.
func Stranger(is4 bool) netip.Addr {
	if is4 {
		return host.Internet()[0]
	}
	return host.Internet()[1]
}

// Substitute returns the address by which a service knows a visitor of an IP version that it does not accept. An IPv6
// visitor gets one in the reserved network 240.0.0.0/4, which is the same for all of its /64. An IPv4 visitor gets its own
// address below the prefix of RFC 6052 §2.1.
func Substitute(visitor netip.Addr) netip.Addr {
	bytes := visitor.As16()
	if visitor.Is4() {
		copy(bytes[:12], netip.MustParseAddr("64:ff9b::").AsSlice())
		return netip.AddrFrom16(bytes)
	}
	sum := sha256.Sum256(bytes[:8])
	first := 241 + sum[0]%14 // 240 has the StandIn, and 255 the broadcast address.
	return netip.AddrFrom4([4]byte{first, sum[1], sum[2], sum[3]})
}

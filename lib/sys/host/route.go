package host

import (
	"net"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// Network describes how a server is connected to the world. Versions that send it also support the firewall, a CDN
// and the test of the visitors' ports.
type Network struct {
	Outward []netip.Addr `json:"outward,omitempty"` // see Outward
	NoIPv6  bool         `json:"no_ipv6,omitempty"` // it has no IPv6 default route

	NoNFTables bool `json:"no_nftables,omitempty"` // it lacks nft(8), which that needs
}

// Internet returns an IPv4 and an IPv6 address that only a default route leads to. They are for route lookups.
func Internet() []netip.Addr {
	return []netip.Addr{netip.MustParseAddr("192.88.99.254"), netip.MustParseAddr("2001:db8:ffff::1")} // RFC 7526, RFC 3849
}

// SourceTo returns the address from which this server would connect to another, or the zero address if it has no
// route there. Connecting a UDP socket sends nothing.
func SourceTo(addr netip.Addr) netip.Addr { return sourceTo(net.Dialer{}, addr) }

// StableSourceTo is like SourceTo, but avoids temporary IPv6 addresses, which change daily (RFC 8981).
func StableSourceTo(addr netip.Addr) netip.Addr {
	const preferPublic = 2 // IPV6_PREFER_SRC_PUBLIC, RFC 5014; an IPv4 socket rejects the option
	return sourceTo(net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES, preferPublic)
		})
	}}, addr)
}

func sourceTo(dialer net.Dialer, addr netip.Addr) netip.Addr {
	conn, err := dialer.Dial("udp", netip.AddrPortFrom(addr, 9).String())
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// Outward returns this server's main IPv4 and IPv6 addresses, as far as it has them: the source of the default route,
// or without one, its first address in a network. here has all of its addresses. If the source is among the floating
// ones, the next address on that interface replaces it.
func Outward(here []Address, floating ...netip.Addr) (list []netip.Addr) {
	for _, far := range Internet() {
		source, routed := Facts{Addresses: here}.Find(StableSourceTo(far))
		for _, a := range here {
			main := a == source || !routed && !a.Prefix.IsSingleIP() || slices.Contains(floating, source.Addr()) && a.Interface == source.Interface
			if main && a.Addr().Is4() == far.Is4() && a.Addr().IsGlobalUnicast() && a.Interface != "lo" && !slices.Contains(floating, a.Addr()) {
				list = append(list, a.Addr())
				break
			}
		}
	}
	return list
}

// IsPublic reports whether the internet can route to an address.
func IsPublic(addr netip.Addr) bool {
	return addr.IsGlobalUnicast() && !addr.IsPrivate() && !netip.MustParsePrefix("100.64.0.0/10").Contains(addr) // RFC 6598
}

// OfFamily returns the first address in list that has the IP version of like, or the zero address.
func OfFamily(list []netip.Addr, like netip.Addr) netip.Addr {
	for _, addr := range list {
		if addr.BitLen() == like.BitLen() {
			return addr
		}
	}
	return netip.Addr{}
}

// Single returns the network that consists of one address.
func Single(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, addr.BitLen()) }

// Subtract returns networks with the addresses of p that are in no network of the list.
func Subtract(p netip.Prefix, list []netip.Prefix) []netip.Prefix {
	switch {
	case slices.ContainsFunc(list, func(q netip.Prefix) bool { return q.Bits() <= p.Bits() && q.Overlaps(p) }):
		return nil
	case !slices.ContainsFunc(list, p.Overlaps):
		return []netip.Prefix{p}
	}
	// A part of p is in the list: split p into its two halves, and subtract from each.
	low := netip.PrefixFrom(p.Addr(), p.Bits()+1)
	bytes := p.Addr().AsSlice()
	bytes[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
	upper, _ := netip.AddrFromSlice(bytes)
	return append(Subtract(low, list), Subtract(netip.PrefixFrom(upper, low.Bits()), list)...)
}

package mailserver

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Outgoing describes how mail leaves the manager.
type Outgoing struct {
	Sources   []netip.Addr // one for each address family in use
	HELO      string
	SmartHost bool
}

// FindOutgoing returns how the Postfix below root sends mail.
func FindOutgoing(ctx context.Context, root string) (*Outgoing, error) {
	values, err := (&Applier{Root: root}).places().values(ctx, "smtp_helo_name", "relayhost", "inet_protocols", "inet_interfaces", "smtp_bind_address", "smtp_bind_address6")
	if err != nil {
		return nil, err
	}
	o := &Outgoing{HELO: values["smtp_helo_name"], SmartHost: values["relayhost"] != ""}
	for _, family := range []struct{ name, bind, anywhere string }{
		{"ipv4", "smtp_bind_address", "203.0.113.1:25"}, {"ipv6", "smtp_bind_address6", "[2001:db8:ffff::1]:25"},
	} {
		if protocols := values["inet_protocols"]; protocols != "all" && !strings.Contains(protocols, family.name) {
			continue
		}
		// Postfix binds to the address that is set, or to its only one of the family. Otherwise the kernel chooses.
		var own []netip.Addr
		for word := range strings.FieldsSeq(values["inet_interfaces"]) {
			if addr, err := netip.ParseAddr(word); err == nil && addr.Is4() == (family.name == "ipv4") {
				own = append(own, addr)
			}
		}
		source, _ := netip.ParseAddr(strings.Trim(values[family.bind], "[]"))
		if own = slices.Compact(own); !source.IsValid() && len(own) == 1 && !own[0].IsLoopback() {
			source = own[0]
		}
		if !source.IsValid() || source.IsUnspecified() {
			source = routeSource(ctx, family.anywhere)
		}
		if source.IsValid() {
			o.Sources = append(o.Sources, source)
		}
	}
	return o, nil
}

// routeSource returns the source address that the kernel chooses for a destination, or the zero address if it has no
// route there. Connecting a UDP socket sends nothing.
func routeSource(ctx context.Context, destination string) netip.Addr {
	conn, err := (&net.Dialer{}).DialContext(ctx, "udp", destination)
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	if source := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(); source.IsGlobalUnicast() {
		return source
	}
	return netip.Addr{}
}

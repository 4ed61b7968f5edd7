package relayhost

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"iwx/lib/lb/relay"
)

// This file maintains the routes of the relay, by rtnetlink(7). In the words of ip(8), for each IP version:
//
//	ip route add local default dev lo table 27000
//
// The rules in rules.go lead replies to that table. The relay.StandIn gets a local route too.
const (
	routingTable  = 27000
	loopbackIndex = 1
)

// create has the flags of a request that fails with EEXIST if it is repeated.
const create = netlink.Acknowledge | netlink.Create | netlink.Excl

// destinations returns the addresses at which the relay reaches the services, the server's own first.
func destinations(spec relay.Spec) []netip.Addr {
	if spec.BothFamilies {
		return []netip.Addr{spec.Addr, relay.StandIn(!spec.Addr.Is4())}
	}
	return []netip.Addr{spec.Addr}
}

// hasRoutes asks the kernel whether it would deliver marked replies on this server.
func hasRoutes(spec relay.Spec) bool {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return false
	}
	defer conn.Close()
	for _, addr := range usableDestinations(conn, spec) {
		if !isLocal(conn, addr, 0) || !isLocal(conn, relay.Stranger(addr.Is4()), mark) || !hasMarkRules(conn, addr) {
			return false
		}
	}
	return true
}

// usableDestinations leaves out the stand-in for IPv6 if the administrator has turned that off.
func usableDestinations(conn *netlink.Conn, spec relay.Spec) []netip.Addr {
	if spec.BothFamilies && spec.Addr.Is4() && !isLocal(conn, netip.IPv6Loopback(), 0) {
		return []netip.Addr{spec.Addr}
	}
	return destinations(spec)
}

// isLocal reports whether packets with a mark stay on this server if they are for an address.
func isLocal(conn *netlink.Conn, addr netip.Addr, packetMark uint32) bool {
	attributes := netlink.NewAttributeEncoder()
	attributes.Bytes(unix.RTA_DST, addr.AsSlice())
	attributes.Uint32(unix.RTA_MARK, packetMark)
	answers, err := send(conn, unix.RTM_GETROUTE, 0, header{family: familyOf(addr), destinationBits: addr.BitLen()}, attributes)
	const typeOffset = 7 // in struct rtmsg
	return err == nil && len(answers) > 0 && len(answers[0].Data) > typeOffset && answers[0].Data[typeOffset] == unix.RTN_LOCAL
}

// addRoutes adds the routes and rules for a spec. Repeating it is safe.
func addRoutes(spec relay.Spec) error {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, addr := range usableDestinations(conn, spec) {
		failures := []error{
			changeRoute(conn, unix.RTM_NEWROUTE, create, routingTable, everywhere(addr)),
			putMarkRules(conn, addr),
			addUnroutedRule(conn, addr),
		}
		if addr != spec.Addr {
			failures = append(failures, changeRoute(conn, unix.RTM_NEWROUTE, create, unix.RT_TABLE_LOCAL, netip.PrefixFrom(addr, addr.BitLen())))
		}
		for _, err := range failures {
			if err != nil && !errors.Is(err, unix.EEXIST) {
				return fmt.Errorf("add the relay's routing rules: %w", err)
			}
		}
	}
	return nil
}

// deleteRoutes undoes addRoutes for any spec. What the kernel cannot delete was not there.
func deleteRoutes() error {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, addr := range []netip.Addr{relay.StandIn(true), relay.StandIn(false)} {
		deleteRules(conn, addr)
		_ = changeRoute(conn, unix.RTM_DELROUTE, netlink.Acknowledge, routingTable, everywhere(addr))
		_ = changeRoute(conn, unix.RTM_DELROUTE, netlink.Acknowledge, unix.RT_TABLE_LOCAL, netip.PrefixFrom(addr, addr.BitLen()))
	}
	return nil
}

// changeRoute adds or deletes a route by which packets for a network stay on this server.
func changeRoute(conn *netlink.Conn, request netlink.HeaderType, flags netlink.HeaderFlags, table uint32, to netip.Prefix) error {
	attributes := netlink.NewAttributeEncoder()
	attributes.Uint32(unix.RTA_TABLE, table)
	attributes.Uint32(unix.RTA_OIF, loopbackIndex)
	attributes.Bytes(unix.RTA_DST, to.Addr().AsSlice())
	route := header{
		family: familyOf(to.Addr()), destinationBits: to.Bits(),
		protocol: unix.RTPROT_KERNEL, scope: unix.RT_SCOPE_HOST, kind: unix.RTN_LOCAL,
	}
	_, err := send(conn, request, flags, route, attributes)
	return err
}

// header is a struct rtmsg, or a struct fib_rule_hdr, which has its action in the place of the type.
type header struct {
	family                      byte
	destinationBits, sourceBits int
	protocol, scope, kind       byte
}

func send(conn *netlink.Conn, request netlink.HeaderType, flags netlink.HeaderFlags, h header, attributes *netlink.AttributeEncoder) ([]netlink.Message, error) {
	encoded, err := attributes.Encode()
	if err != nil {
		return nil, err
	}
	data := []byte{h.family, byte(h.destinationBits), byte(h.sourceBits), 0, 0, h.protocol, h.scope, h.kind, 0, 0, 0, 0}
	return conn.Execute(netlink.Message{
		Header: netlink.Header{Type: request, Flags: netlink.Request | flags},
		Data:   append(data, encoded...),
	})
}

func familyOf(addr netip.Addr) byte {
	if addr.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// everywhere returns all addresses of the IP version of addr.
func everywhere(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, 0).Masked() }

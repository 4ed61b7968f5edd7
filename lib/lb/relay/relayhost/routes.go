package relayhost

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"iwx/lib/lb/relay"
)

// This file maintains the policy routing of the relay, by rtnetlink(7). In the words of ip(8), for each IP version:
//
//	ip route add local default dev lo table 27000
//	ip rule add pref 104 fwmark 0x6a iif lo lookup main
//	ip rule add pref 105 fwmark 0x69 lookup 27000
//	ip rule add pref 105 fwmark 0x6a lookup 27000
//	ip rule add pref 40000 iif lo from ADDRESS lookup 27000
//
// The first rule is for the reverse path filter. With src_valid_mark, which Tailscale and wg-quick set, it would take the
// source of a container's reply for a local address, and drop the packet.
//
// The kernel looks for a route before nftables can mark a reply. The last rule comes after the main table, and provides
// one on a server without a default route. ADDRESS is the server's, or the relay.StandIn, which gets a local route too.
const (
	routingTable     = 27000
	reversePriority  = 104
	markedPriority   = 105
	unroutedPriority = 40000
	loopbackIndex    = 1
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
		if !isLocal(conn, addr, 0) || !isLocal(conn, relay.Stranger(addr.Is4()), mark) {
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
			changeReverseRule(conn, unix.RTM_NEWRULE, create, addr),
			addMarkedRule(conn, addr, forwardedMark),
			addMarkedRule(conn, addr, mark),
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
		for err := error(nil); err == nil; { // Each call deletes one rule that leads to the table.
			attributes := netlink.NewAttributeEncoder()
			attributes.Uint32(unix.FRA_TABLE, routingTable)
			_, err = send(conn, unix.RTM_DELRULE, netlink.Acknowledge, header{family: familyOf(addr)}, attributes)
		}
		_ = changeReverseRule(conn, unix.RTM_DELRULE, netlink.Acknowledge, addr)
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

func changeReverseRule(conn *netlink.Conn, request netlink.HeaderType, flags netlink.HeaderFlags, addr netip.Addr) error {
	attributes := ruleAttributes(reversePriority, unix.RT_TABLE_MAIN)
	attributes.Uint32(unix.FRA_FWMARK, forwardedMark)
	attributes.String(unix.FRA_IIFNAME, "lo")
	_, err := send(conn, request, flags, header{family: familyOf(addr), kind: unix.FR_ACT_TO_TBL}, attributes)
	return err
}

func addMarkedRule(conn *netlink.Conn, addr netip.Addr, packetMark uint32) error {
	attributes := ruleAttributes(markedPriority, routingTable)
	attributes.Uint32(unix.FRA_FWMARK, packetMark)
	_, err := send(conn, unix.RTM_NEWRULE, create, header{family: familyOf(addr), kind: unix.FR_ACT_TO_TBL}, attributes)
	return err
}

func addUnroutedRule(conn *netlink.Conn, from netip.Addr) error {
	attributes := ruleAttributes(unroutedPriority, routingTable)
	attributes.String(unix.FRA_IIFNAME, "lo")
	attributes.Bytes(unix.FRA_SRC, from.AsSlice())
	rule := header{family: familyOf(from), sourceBits: from.BitLen(), kind: unix.FR_ACT_TO_TBL}
	_, err := send(conn, unix.RTM_NEWRULE, create, rule, attributes)
	return err
}

// ruleAttributes returns what all rules have. systemd-networkd deletes the rules of others, but not the kernel's.
func ruleAttributes(priority, table uint32) *netlink.AttributeEncoder {
	attributes := netlink.NewAttributeEncoder()
	attributes.Uint32(unix.FRA_PRIORITY, priority)
	attributes.Uint32(unix.FRA_TABLE, table)
	attributes.Uint8(unix.FRA_PROTOCOL, unix.RTPROT_KERNEL)
	return attributes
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

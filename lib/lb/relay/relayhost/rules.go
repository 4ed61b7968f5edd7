package relayhost

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// This file maintains the routing rules of the relay. In the words of ip(8), for each IP version:
//
//	ip rule add pref 104 fwmark 0x6a iif lo lookup main
//	ip rule add pref 105 fwmark 0x69 lookup 27000
//	ip rule add pref 105 fwmark 0x6a lookup 27000
//	ip rule add pref 40000 iif lo from ADDRESS lookup 27000
//
// The first rule is for the reverse path filter. With src_valid_mark, which Tailscale and wg-quick set, it would take the
// source of a container's reply for a local address, and drop the packet.
//
// The rules for marks move ahead of any other that comes before them, since that could send the replies elsewhere.
// wg-quick always puts its rules first.
//
// The kernel looks for a route before nftables can mark a reply. The last rule comes after the main table, and provides
// one on a server without a default route. ADDRESS is the server's, or the relay.StandIn.
const (
	markedPriority   = 105
	unroutedPriority = 40000
)

// rule is a routing rule, as far as the relay's own have parts.
type rule struct {
	priority, table uint32
	mark            uint32
	isFromLoopback  bool
	source          netip.Addr
}

func (r rule) isForRelayMark() bool { return r.mark == mark || r.mark == forwardedMark }

// markRules returns the rules for the relay's marks on a server that has these rules now.
func markRules(present []rule) []rule {
	priority := uint32(markedPriority)
	for _, other := range present {
		const earliestMovable = 3 // Ours take two numbers, and 0 is that of the local table.
		if !other.isForRelayMark() && other.priority >= earliestMovable {
			priority = min(priority, other.priority-1)
		}
	}
	return []rule{
		{priority: priority - 1, mark: forwardedMark, isFromLoopback: true, table: unix.RT_TABLE_MAIN},
		{priority: priority, mark: mark, table: routingTable},
		{priority: priority, mark: forwardedMark, table: routingTable},
	}
}

// hasMarkRules reports whether the rules for marks are in their places, for the IP version of addr.
func hasMarkRules(conn *netlink.Conn, addr netip.Addr) bool {
	present, err := listRules(conn, addr)
	if err != nil {
		return false
	}
	return !slices.ContainsFunc(markRules(present), func(r rule) bool { return !slices.Contains(present, r) })
}

// putMarkRules adds the rules for marks, and then deletes those at other places.
func putMarkRules(conn *netlink.Conn, addr netip.Addr) error {
	present, err := listRules(conn, addr)
	if err != nil {
		return err
	}
	wanted := markRules(present)
	for _, r := range wanted {
		err := changeRule(conn, unix.RTM_NEWRULE, create, addr, r)
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return err
		}
	}
	for _, r := range present {
		if r.isForRelayMark() && !slices.Contains(wanted, r) {
			deleteRule(conn, addr, r)
		}
	}
	return nil
}

func addUnroutedRule(conn *netlink.Conn, from netip.Addr) error {
	unrouted := rule{priority: unroutedPriority, isFromLoopback: true, source: from, table: routingTable}
	return changeRule(conn, unix.RTM_NEWRULE, create, from, unrouted)
}

// deleteRules deletes all of the relay's rules for the IP version of addr.
func deleteRules(conn *netlink.Conn, addr netip.Addr) {
	present, _ := listRules(conn, addr) // A kernel that cannot list them has none.
	for _, r := range present {
		if r.isForRelayMark() || r.table == routingTable {
			deleteRule(conn, addr, r)
		}
	}
}

// deleteRule deletes a rule, unless somebody else has just done that.
func deleteRule(conn *netlink.Conn, addr netip.Addr, r rule) {
	_ = changeRule(conn, unix.RTM_DELRULE, netlink.Acknowledge, addr, r)
}

// changeRule adds or deletes a rule for the IP version of addr.
func changeRule(conn *netlink.Conn, request netlink.HeaderType, flags netlink.HeaderFlags, addr netip.Addr, r rule) error {
	h := header{family: familyOf(addr), kind: unix.FR_ACT_TO_TBL}
	attributes := netlink.NewAttributeEncoder()
	attributes.Uint32(unix.FRA_PRIORITY, r.priority)
	attributes.Uint32(unix.FRA_TABLE, r.table)
	attributes.Uint8(unix.FRA_PROTOCOL, unix.RTPROT_KERNEL) // systemd-networkd deletes the rules of others.
	if r.mark != 0 {
		attributes.Uint32(unix.FRA_FWMARK, r.mark)
	}
	if r.isFromLoopback {
		attributes.String(unix.FRA_IIFNAME, "lo")
	}
	if r.source.IsValid() {
		h.sourceBits = r.source.BitLen()
		attributes.Bytes(unix.FRA_SRC, r.source.AsSlice())
	}
	_, err := send(conn, request, flags, h, attributes)
	return err
}

// listRules returns the kernel's rules for the IP version of addr.
func listRules(conn *netlink.Conn, addr netip.Addr) ([]rule, error) {
	messages, err := send(conn, unix.RTM_GETRULE, netlink.Dump, header{family: familyOf(addr)}, netlink.NewAttributeEncoder())
	if err != nil {
		return nil, err
	}
	var rules []rule
	for _, message := range messages {
		r, err := parseRule(message.Data[unix.SizeofRtMsg:])
		if err != nil {
			return nil, err
		}
		rules = append(rules, r)
	}
	return rules, nil
}

func parseRule(data []byte) (r rule, err error) {
	attributes, err := netlink.NewAttributeDecoder(data)
	if err != nil {
		return r, err
	}
	for attributes.Next() {
		switch attributes.Type() {
		case unix.FRA_PRIORITY:
			r.priority = attributes.Uint32()
		case unix.FRA_TABLE:
			r.table = attributes.Uint32()
		case unix.FRA_FWMARK:
			r.mark = attributes.Uint32()
		case unix.FRA_IIFNAME:
			r.isFromLoopback = attributes.String() == "lo"
		case unix.FRA_SRC:
			r.source, _ = netip.AddrFromSlice(attributes.Bytes())
		}
	}
	return r, attributes.Err()
}

package firewall

import (
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/lists"
)

// BansItem is the name of the item of Kind that blocks visitors. Its content is Bans.
const BansItem = "bans"

// Bans says whose packets are dropped.
type Bans struct {
	Ports    []uint16 `json:"ports"`    // of TCP
	Networks Networks `json:"networks"` // none of which contains another
}

// chains drops the packets before routing, so that neither IPVS nor HAProxy sees them. Each size of network has a set of its
// own, because a set of intervals matches nothing for a moment whenever the table is replaced.
func (b Bans) chains() string {
	byMask := map[netip.Addr][]netip.Addr{}
	for _, network := range b.Networks {
		mask, _ := netip.AddrFromSlice(net.CIDRMask(network.Bits(), network.Addr().BitLen()))
		byMask[mask] = append(byMask[mask], network.Masked().Addr())
	}
	ports := lists.Join(b.Ports, ", ", func(port uint16) string { return strconv.Itoa(int(port)) })
	var sets, rules strings.Builder
	for _, mask := range slices.SortedFunc(maps.Keys(byMask), netip.Addr.Compare) {
		kind := "ipv6_addr"
		if mask.Is4() {
			kind = "ipv4_addr"
		}
		elements := lists.Join(byMask[mask], ", ", netip.Addr.String)
		// A name always has the same type, or nft would refuse to load a saved ruleset on top of this one.
		bits, _ := net.IPMask(mask.AsSlice()).Size()
		name := fmt.Sprintf("banned_%s_%d", Family(mask), bits)
		fmt.Fprintf(&sets, "set %s { type %s; elements = { %s } }\n", name, kind, elements)
		fmt.Fprintf(&rules, "tcp dport { %s } %s saddr & %s @%s drop\n", ports, Family(mask), mask, name)
	}
	return sets.String() + Chain("filter", "prerouting", -310, rules.String())
}

// Networks is a list that can be long, and is part of every server's profile. As text, each network is its length,
// plus 64 for IPv6, and the bytes of its address that count, all in base64.
type Networks []netip.Prefix

const ipv6Mark = 64

// MarshalText implements encoding.TextMarshaler.
func (n Networks) MarshalText() ([]byte, error) {
	var data []byte
	for _, p := range n {
		if data = append(data, byte(p.Bits())); p.Addr().Is6() {
			data[len(data)-1] += ipv6Mark
		}
		data = append(data, p.Addr().AsSlice()[:(p.Bits()+7)/8]...)
	}
	return base64.StdEncoding.AppendEncode(nil, data), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *Networks) UnmarshalText(text []byte) error {
	data, err := base64.StdEncoding.AppendDecode(nil, text)
	for *n = nil; err == nil && len(data) > 0; {
		bits, address := int(data[0]), make([]byte, 4)
		if bits >= ipv6Mark {
			bits, address = bits-ipv6Mark, make([]byte, 16)
		}
		size := (bits + 7) / 8
		if size > len(address) || size >= len(data) {
			return errors.New("the list of networks is damaged")
		}
		copy(address, data[1:1+size])
		addr, _ := netip.AddrFromSlice(address)
		*n, data = append(*n, netip.PrefixFrom(addr, bits)), data[1+size:]
	}
	return err
}

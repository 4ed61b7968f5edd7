package firewall

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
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

// chains drops the packets before routing, so that neither IPVS nor HAProxy sees them.
func (b Bans) chains() (text string) {
	rules := ""
	for family, kind := range [][2]string{{"ip", "ipv4_addr"}, {"ip6", "ipv6_addr"}} {
		if list := lists.Filter(b.Networks, func(p netip.Prefix) bool { return p.Addr().Is6() == (family == 1) }); list != nil {
			text += fmt.Sprintf("set banned_%s { type %s; flags interval; elements = { %s } }\n", kind[0], kind[1], lists.Join(list, ", ", netip.Prefix.String))
			rules += fmt.Sprintf("tcp dport { %s } %s saddr @banned_%[2]s drop\n", strings.ReplaceAll(strings.Trim(fmt.Sprint(b.Ports), "[]"), " ", ", "), kind[0])
		}
	}
	return text + Chain("filter", "prerouting", -310, rules)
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

package dns

import (
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/sys/lists"
)

// Managers has the addresses that a takeover affects. Records that name them stay valid without being edited.
type Managers struct {
	Present []netip.Addr // the manager's, and then the standby's
	Former  []netip.Addr
	Absent  []netip.Addr // those of Former whose servers have not rejoined
}

// follow adjusts the records of a zone to takeovers, without changing the data that list refers to.
// The names of name and mail servers point to the manager instead of an absent one. An SPF record that allows
// any manager to send also allows the present one, and the standby, before caches need to know it.
func (m *Managers) follow(zone string, list []Set) {
	if len(m.Present) == 0 {
		return
	}
	servers := map[string]bool{}
	for _, set := range list {
		for _, data := range set.Data {
			if set.Type == "NS" || set.Type == "MX" {
				servers[Target(data)] = true
			}
		}
	}
	for i := range list {
		set := &list[i]
		isServer := set.Type == addressType(m.Present[0]) && len(m.Absent) > 0 && servers[fullName(set.Name, zone)]
		if !isServer && set.Type != "TXT" {
			continue
		}
		var changed []string
		for _, data := range set.Data {
			if addr, _ := netip.ParseAddr(data); !isServer {
				data = m.extendSPF(data)
			} else if slices.Contains(m.Absent, addr) {
				data = m.Present[0].String()
				m.followIPv6(set, list)
			}
			changed = lists.AppendNew(changed, data)
		}
		set.Data = changed
	}
}

// followIPv6 moves a name's AAAA record along with its only A record, or drops it if the manager has no IPv6 address.
func (m *Managers) followIPv6(moved *Set, list []Set) {
	for i, set := range list {
		if moved.Type == "A" && len(moved.Data) == 1 && set.Name == moved.Name && set.Type == "AAAA" && len(set.Data) == 1 {
			if list[i].Data = nil; len(m.Present) > 1 && m.Present[1].Is6() {
				list[i].Data = []string{m.Present[1].String()}
			}
		}
	}
}

// extendSPF returns the data of a TXT record with the addresses in m.Present, if it is an SPF record that lists a manager.
func (m *Managers) extendSPF(data string) string {
	rest, is := strings.CutPrefix(data, `"v=spf1 `)
	if !is {
		return data
	}
	terms := strings.Fields(strings.ReplaceAll(strings.TrimSuffix(rest, `"`), `" "`, ""))
	listed := func(addr netip.Addr) bool {
		return slices.Contains(terms, SPFTerm(addr)) || slices.Contains(terms, "+"+SPFTerm(addr))
	}
	added := ""
	for _, addr := range m.Present {
		if !listed(addr) {
			added += " " + SPFTerm(addr)
		}
	}
	if added == "" || !slices.ContainsFunc(slices.Concat(m.Present, m.Former), listed) {
		return data
	}
	if first, _, _ := strings.Cut(rest, `"`); len("v=spf1 "+added+first) > 255 { // the strings are joined, RFC 7208 §3.3
		return `"v=spf1` + added + ` " "` + rest
	}
	return `"v=spf1` + added + " " + rest
}

// SPFTerm returns the SPF mechanism that allows an address.
func SPFTerm(addr netip.Addr) string {
	return map[bool]string{true: "ip4:", false: "ip6:"}[addr.Is4()] + addr.String()
}

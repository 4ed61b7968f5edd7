package firewall

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Restriction is how ufw restricts the visitors of a TCP port, apart from its bans.
type Restriction struct {
	Port      uint16
	Only      []netip.Prefix // the allow-list, in order; nil if the port has none
	IsLimited bool

	admitting []ufwRule // in ufw's order
}

// UFWRestrictions returns those of some ports on the system below sys. A port has an allow-list if it is closed to
// everybody except some networks, and a rule names it for a network outside the cluster.
func UFWRestrictions(sys string, ports []uint16, cluster []netip.Prefix) (list []Restriction) {
	rules, isOn := readUFW(sys)
	if !isOn {
		return nil
	}
	isOpenByDefault := acceptsByDefault(sys)
	for _, port := range ports {
		admitting, isClosed := admittingRules(rules, port)
		r := Restriction{Port: port, admitting: admitting}
		r.IsLimited = slices.ContainsFunc(admitting, func(rule ufwRule) bool { return rule.limits })
		isForAll := func(rule ufwRule) bool { return rule.source.Bits() == 0 }
		namesOutsiders := func(rule ufwRule) bool {
			return rule.ports != "any" && !slices.ContainsFunc(cluster, rule.source.Overlaps)
		}
		if (isClosed || !isOpenByDefault) && !slices.ContainsFunc(admitting, isForAll) && slices.ContainsFunc(admitting, namesOutsiders) {
			for _, rule := range admitting {
				r.Only = append(r.Only, rule.source)
			}
			slices.SortFunc(r.Only, netip.Prefix.Compare)
			r.Only = slices.Compact(r.Only)
		}
		if r.Only != nil || r.IsLimited {
			list = append(list, r)
		}
	}
	return list
}

// admittingRules returns the rules that can admit a visitor to a port, and whether another one then denies all the rest.
func admittingRules(rules []ufwRule, port uint16) (admitting []ufwRule, isClosed bool) {
	closed := map[string]bool{} // by IP version
	for _, rule := range rules {
		if !rule.source.IsValid() || !rule.covers("tcp", strconv.Itoa(int(port))) || closed[Family(rule.source.Addr())] {
			continue
		}
		isForAll := rule.source.Bits() == 0
		switch {
		case !rule.allows:
			closed[Family(rule.source.Addr())] = isForAll && !rule.hasInterface
		case isForAll && rule.hasInterface && rule.ports == "any": // It trusts a private network.
		default:
			admitting = append(admitting, rule)
		}
	}
	return admitting, closed["ip"]
}

// Enforce returns the sets and the rules of nft(8) that apply restrictions to the first packets of connections.
func Enforce(list []Restriction) (sets, rules string) {
	// ufw rejects the sixth connection from an address within 30 seconds, counted over all limited ports.
	const limit = "%s update @limited_%s { %[2]s saddr limit rate over 10/minute burst 5 packets } reject with tcp reset\n"
	var text strings.Builder
	for _, r := range list {
		for _, rule := range r.admitting {
			match := fmt.Sprintf("tcp dport %d %s", r.Port, From(rule.source))
			if rule.limits {
				fmt.Fprintf(&text, limit, match, Family(rule.source.Addr()))
			}
			fmt.Fprintf(&text, "%s accept\n", match)
		}
		if r.Only != nil {
			fmt.Fprintf(&text, "tcp dport %d reject with tcp reset\n", r.Port)
		}
	}
	if slices.ContainsFunc(list, func(r Restriction) bool { return r.IsLimited }) {
		const set = "set limited_%s { type %s; size 65535; flags dynamic, timeout; timeout 1m; }\n"
		sets = fmt.Sprintf(set, "ip", "ipv4_addr") + fmt.Sprintf(set, "ip6", "ipv6_addr")
	}
	return sets, text.String()
}

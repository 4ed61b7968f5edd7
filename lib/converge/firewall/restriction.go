package firewall

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/host"
)

// Restriction is how ufw restricts the visitors of a TCP port, apart from its bans.
type Restriction struct {
	Port      uint16
	Only      []netip.Prefix // the allow-list, in order; nil if the port has none
	IsLimited bool

	admitting []ufwRule // in ufw's order
}

// UFWRestrictions returns those of some ports on the system below sys, whose addresses are own. A port has an allow-list if
// it is closed to everybody except some networks, and a rule names it for a network outside the cluster.
func UFWRestrictions(sys string, ports []uint16, own []netip.Addr, cluster []netip.Prefix) (list []Restriction) {
	rules, isOn := readUFW(sys)
	if !isOn {
		return nil
	}
	rules = slices.DeleteFunc(rules, func(rule ufwRule) bool {
		isForThisServer := rule.destination.Bits() == 0 || slices.ContainsFunc(own, rule.destination.Contains)
		return !rule.source.IsValid() || rule.sourcePorts != "any" || !isForThisServer
	})
	isOpenByDefault := acceptsByDefault(sys)
	for _, port := range ports {
		r := Restriction{Port: port}
		var only []netip.Prefix
		hasList := false
		for _, everybody := range []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")} {
			admitting, isClosed := admittingRules(rules, port, everybody)
			r.admitting = append(r.admitting, admitting...)
			if isOpenByDefault && !isClosed {
				admitting = append(admitting, ufwRule{allows: true, source: everybody})
			}
			hasList = hasList || isAllowList(admitting, cluster)
			for _, rule := range admitting {
				only = append(only, rule.source)
			}
		}
		r.IsLimited = slices.ContainsFunc(r.admitting, func(rule ufwRule) bool { return rule.limits })
		if hasList {
			slices.SortFunc(only, netip.Prefix.Compare)
			r.Only = slices.Compact(only)
		}
		if hasList || r.IsLimited {
			list = append(list, r)
		}
	}
	return list
}

// admittingRules returns the rules that can admit a visitor of one IP version to a port, and whether another one then denies
// all the rest.
func admittingRules(rules []ufwRule, port uint16, everybody netip.Prefix) (admitting []ufwRule, isClosed bool) {
	for _, rule := range rules {
		if !everybody.Overlaps(rule.source) || !rule.covers("tcp", strconv.Itoa(int(port))) {
			continue
		}
		isForAll := rule.source == everybody
		if !rule.allows && isForAll && !rule.hasInterface {
			return admitting, true
		}
		trustsInterface := isForAll && rule.hasInterface && rule.ports == "any"
		if rule.allows && !trustsInterface {
			admitting = append(admitting, rule)
		}
	}
	return admitting, false
}

// isAllowList reports whether the admitting rules of one IP version single out visitors. Those for the cluster, for all
// ports, or for a private network on an interface are about the way to this server instead.
func isAllowList(admitting []ufwRule, cluster []netip.Prefix) bool {
	if slices.ContainsFunc(admitting, func(rule ufwRule) bool { return rule.source.Bits() == 0 }) {
		return false
	}
	return slices.ContainsFunc(admitting, func(rule ufwRule) bool {
		isInternal := rule.hasInterface && !host.IsPublic(rule.source.Addr())
		return rule.ports != "any" && !isInternal && !slices.ContainsFunc(cluster, rule.source.Overlaps)
	})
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
		for _, network := range r.Only {
			if network.Bits() == 0 { // The other IP version may be open by default, without a rule.
				fmt.Fprintf(&text, "tcp dport %d %s accept\n", r.Port, From(network))
			}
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

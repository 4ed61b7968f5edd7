package firewall

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// Admits reports whether a firewall accepts connections to a port, such as "80/tcp", from an address. The zero address
// stands for visitors.
type Admits func(port string, from netip.Addr) bool

// ufwRule is a rule of ufw for incoming packets.
type ufwRule struct {
	allows       bool
	limits       bool   // it only allows a few connections in a row
	protocol     string // or "any"
	ports        string // such as "80,8000:8010", or "any"
	sourcePorts  string
	source       netip.Prefix
	destination  netip.Prefix
	hasInterface bool
}

// ufwTuple matches a ufwRule in ufw's files.
var ufwTuple = input.Pattern(`(?m)^### tuple ### (allow|limit|deny|reject)\S* (\S+) ` +
	`(any|[\d,:]+) (\S+) (any|[\d,:]+) (\S+) (?:\S+ \S+ )?in(_\S+)?(?: |$)`)

// readUFW returns the rules of ufw on the system below sys, in their order. It reads ufw's files, because the program is
// too slow for a status page.
func readUFW(sys string) (rules []ufwRule, isOn bool) {
	if !strings.Contains(readEtc(sys, "ufw/ufw.conf"), "\nENABLED=yes") {
		return nil, false
	}
	text := readEtc(sys, "ufw/user.rules") + readEtc(sys, "ufw/user6.rules")
	for _, match := range ufwTuple().FindAllStringSubmatch(text, -1) {
		rules = append(rules, ufwRule{
			allows:       match[1] == "allow" || match[1] == "limit",
			limits:       match[1] == "limit",
			protocol:     match[2],
			ports:        match[3],
			destination:  ufwNetwork(match[4]),
			sourcePorts:  match[5],
			source:       ufwNetwork(match[6]),
			hasInterface: match[7] != "",
		})
	}
	return rules, true
}

// readEtc returns a newline and the text of a file, which may be missing.
func readEtc(sys, name string) string {
	text, _ := os.ReadFile(filepath.Join(sys, "etc", name))
	return "\n" + string(text)
}

// ufwNetwork parses a network or a single address. It returns the zero value for anything else.
func ufwNetwork(text string) netip.Prefix {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(addr, addr.BitLen())
	}
	network, _ := netip.ParsePrefix(text)
	return network.Masked()
}

// UFW returns what ufw admits on the system below sys, or nil if it is off.
func UFW(sys string) Admits {
	rules, isOn := readUFW(sys)
	if !isOn {
		return nil
	}
	return func(port string, from netip.Addr) bool {
		number, protocol, _ := strings.Cut(port, "/")
		for _, rule := range rules {
			if rule.isFor(from) && rule.covers(protocol, number) {
				return rule.allows
			}
		}
		return acceptsByDefault(sys)
	}
}

func acceptsByDefault(sys string) bool {
	return strings.Contains(readEtc(sys, "default/ufw"), "\nDEFAULT_INPUT_POLICY=\"ACCEPT")
}

// isFor reports whether the rule applies to an address, as in Admits. A port that is open to a public network, such as a
// CDN's, counts as open to visitors. An open interface does not.
func (r ufwRule) isFor(from netip.Addr) bool {
	if from.IsValid() {
		return r.source.Contains(from)
	}
	isForAll := r.source.Bits() == 0
	if isForAll && !r.hasInterface {
		return true
	}
	return r.allows && r.ports != "any" && (isForAll || host.IsPublic(r.source.Addr()))
}

func (r ufwRule) covers(protocol, port string) bool {
	return (r.protocol == "any" || r.protocol == protocol) && hasPort(r.ports, port)
}

// UFWBans returns rules of nft(8) that reject the TCP packets which ufw denies because of their source address, or "" if
// there are none. They are for packets that arrive on the interface lo, which ufw accepts before it reads its rules.
func UFWBans(sys string) string {
	rules, _ := readUFW(sys)
	var text strings.Builder
	bansEnd := 0
	for _, rule := range rules {
		if !rule.bearsOnBans() {
			continue
		}
		if rule.allows {
			fmt.Fprintf(&text, "%s accept\n", rule.match())
			continue
		}
		fmt.Fprintf(&text, "%s reject with tcp reset\n", rule.match())
		bansEnd = text.Len()
	}
	return text.String()[:bansEnd]
}

// bearsOnBans reports whether the rule bans an address from TCP, or can make an exception from a later ban.
func (r ufwRule) bearsOnBans() bool {
	switch {
	case r.protocol != "any" && r.protocol != "tcp", !r.source.IsValid(), !r.destination.IsValid():
		return false
	case r.hasInterface && !host.IsPublic(r.source.Addr()): // It is about a private network, or against forged addresses.
		return false
	case r.allows:
		return true
	case r.source.Bits() == 0: // It closes a port to those who bypass the balancer.
		return false
	}
	// IPv6 visitors may appear in the reserved network, which a rule against bogons is not meant for.
	return !r.source.Contains(netip.MustParseAddr("240.0.0.0"))
}

// match returns the expression of nft(8) for the TCP packets of the rule.
func (r ufwRule) match() string {
	text := fmt.Sprintf("%s %s daddr %s", From(r.source), Family(r.destination.Addr()), r.destination)
	if r.ports != "any" {
		text += fmt.Sprintf(" tcp dport { %s }", strings.ReplaceAll(r.ports, ":", "-"))
	}
	if r.sourcePorts != "any" {
		text += fmt.Sprintf(" tcp sport { %s }", strings.ReplaceAll(r.sourcePorts, ":", "-"))
	}
	return text
}

// hasPort reports whether a list such as "80,8000:8010" includes a port.
func hasPort(list, port string) bool {
	number := func(text string) int { n, _ := strconv.Atoi(text); return n }
	return list == "any" || slices.ContainsFunc(strings.Split(list, ","), func(span string) bool {
		first, last, _ := strings.Cut(span, ":")
		return number(first) <= number(port) && number(port) <= number(cmp.Or(last, first))
	})
}

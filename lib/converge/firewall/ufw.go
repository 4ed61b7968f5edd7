package firewall

import (
	"cmp"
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

// ufwRule matches an incoming rule in ufw's files: its action, protocol, ports and source.
var ufwRule = input.Pattern(`(?m)^### tuple ### (allow|limit|deny|reject)\S* (\S+) (\S+) \S+ \S+ (\S+) (?:\S+ \S+ )?in(_\S+)?(?: |$)`)

// UFW returns what ufw admits on the system below sys, or nil if it is off. It reads ufw's files, because the program
// is too slow for a status page.
func UFW(sys string) Admits {
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(sys, "etc", name))
		return "\n" + string(text)
	}
	if !strings.Contains(read("ufw/ufw.conf"), "\nENABLED=yes") {
		return nil
	}
	rules := ufwRule().FindAllStringSubmatch(read("ufw/user.rules")+read("ufw/user6.rules"), -1)
	return func(port string, from netip.Addr) bool {
		number, protocol, _ := strings.Cut(port, "/")
		for _, rule := range rules {
			allows := rule[1] == "allow" || rule[1] == "limit"
			source, _ := netip.ParsePrefix(rule[4])
			applies := source.Contains(from) || rule[4] == from.String()
			if !from.IsValid() { // A port that is open to a public network, such as a CDN's, counts as open. An open interface does not.
				applies = source.Bits() == 0 && rule[5] == "" || allows && rule[3] != "any" && (source.Bits() == 0 || host.IsPublic(source.Addr()))
			}
			if applies && (rule[2] == "any" || rule[2] == protocol) && hasPort(rule[3], number) {
				return allows
			}
		}
		return strings.Contains(read("default/ufw"), "\nDEFAULT_INPUT_POLICY=\"ACCEPT")
	}
}

// hasPort reports whether a list such as "80,8000:8010" includes a port.
func hasPort(list, port string) bool {
	number := func(text string) int { n, _ := strconv.Atoi(text); return n }
	return list == "any" || slices.ContainsFunc(strings.Split(list, ","), func(span string) bool {
		first, last, _ := strings.Cut(span, ":")
		return number(first) <= number(port) && number(port) <= number(cmp.Or(last, first))
	})
}

package vhost

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/sys/lists"
)

// Bans returns the change with which the server refuses the visitors from some networks, for those that reach it through
// a CDN or a proxy. The networks are sorted and do not overlap. Without any, the change removes the file.
func (s *Server) Bans(networks []netip.Prefix) Change {
	c := Change{Domain: "bans"}
	switch {
	case len(networks) == 0:
	case s.Syntax == "nginx":
		// With the PROXY protocol, the visitor's address is only in a variable, which the virtual hosts set and test.
		c.Text = clientsNotice + eachNetwork("deny %s;\n", networks)
		c.Text += "map $pid $iwx_client { default $remote_addr; }\ngeo $iwx_client $iwx_banned {\n" + eachNetwork("%s 1;\n", networks) + "}\n"
	default:
		c.Text = clientsNotice + fmt.Sprintf(`<If "%s || -n reqenv('IWX_VISITOR') && %s">
	Redirect 403
</If>
`, matchAny("-R", networks), matchAny("reqenv('IWX_VISITOR') -ipmatch", networks))
	}
	return c
}

// AgentBans returns the change with which the server refuses the requests whose user agent contains one of the texts.
func (s *Server) AgentBans(agents []string) Change {
	each := func(format, separator string) string {
		return lists.Join(agents, separator, func(agent string) string { // In hexadecimal, no byte is special.
			return fmt.Sprintf(format, strings.ReplaceAll(fmt.Sprintf(" % x", agent), " ", `\x`))
		})
	}
	c := Change{Domain: "agents"}
	switch {
	case len(agents) == 0:
	case s.Syntax == "nginx":
		// Asking for a password is the only conditional refusal that every server block inherits, whatever its template.
		c.Text = clientsNotice + "map $http_user_agent $iwx_agent {\ndefault off;\n" + each("~*%s banned;\n", "") +
			"}\nauth_basic $iwx_agent;\nauth_basic_user_file /dev/null;\n"
	default:
		c.Text = clientsNotice + `<If "` + each("req_novary('User-Agent') =~ /%s/i", " || ") + "\">\n\tRedirect 403\n</If>\n"
	}
	return c
}

// matchAny returns an expression for Apache that applies an operator to the networks. It is a binary search, so that its cost
// hardly depends on their number.
func matchAny(operator string, networks []netip.Prefix) string {
	test := func(p netip.Prefix) string { return operator + " '" + p.String() + "'" }
	const few = 8
	if len(networks) <= few {
		return "(" + lists.Join(networks, " || ", test) + ")"
	}
	first, last := networks[0], networks[len(networks)-1]
	if first.Addr().Is4() != last.Addr().Is4() {
		split := slices.IndexFunc(networks, func(p netip.Prefix) bool { return p.Addr().Is6() })
		return "(" + matchAny(operator, networks[:split]) + " || " + matchAny(operator, networks[split:]) + ")"
	}
	// Find the largest network that has the first of them and not the last.
	var lower netip.Prefix
	for bits := 1; !lower.IsValid() || lower.Contains(last.Addr()); bits++ {
		lower, _ = first.Addr().Prefix(bits)
	}
	split := slices.IndexFunc(networks, func(p netip.Prefix) bool { return !lower.Contains(p.Addr()) })
	return strings.Join([]string{"(", test(lower), "&&", matchAny(operator, networks[:split]), "|| !", test(lower), "&&", matchAny(operator, networks[split:]), ")"}, " ")
}

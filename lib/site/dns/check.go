package dns

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode/utf8"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Severity orders problems by what follows from them.
type Severity int

const (
	Mistake Severity = iota // mostly a mistake
	Useless                 // BIND serves the records, and resolvers cannot use them
	Wrong                   // BIND loads the zone, perhaps only up to 9.18, and it is refused all the same
	Invalid                 // BIND does not load the zone
)

// Problem is a problem with the records of a name and type.
type Problem struct {
	Key
	Severity
	Err error
}

// contents has the sets of a zone by name and type.
type contents struct {
	zone  string
	at    map[string]map[string]*Set
	inner map[string]bool // names that have others beneath them
}

// contentsOf sorts the sets of a zone by name and type.
func contentsOf(zone string, list []Set) *contents {
	c := &contents{zone: zone, at: map[string]map[string]*Set{}, inner: map[string]bool{}}
	for i := range list {
		s := &list[i]
		if c.at[s.Name] == nil {
			c.at[s.Name] = map[string]*Set{}
		}
		c.at[s.Name][s.Type] = s
		for rest := parentName(s.Name); rest != "" && !c.inner[rest]; rest = parentName(rest) {
			c.inner[rest] = true
		}
	}
	return c
}

// Problems returns the problems of the zone's sets, in their order.
func Problems(zone string, list []Set) (found []Problem) {
	c := contentsOf(zone, list)
	if c.at[Apex]["NS"] == nil {
		err := fault.Hint(fault.New(fault.Failed, "zone %s has no name server", zone), "set dns.nameservers in iwx.toml")
		found = append(found, Problem{Key{Apex, "NS"}, Invalid, err})
	}
	for i := range list {
		s := &list[i]
		add := func(severity Severity, err error) {
			if err != nil {
				found = append(found, Problem{s.Key(), severity, err})
			}
		}
		add(Invalid, c.whyRefused(s))
		add(Wrong, c.obsolete(s))
		if c.missingDot(s.Name) {
			add(Mistake, fault.New(fault.Usage, "%s: is a final dot missing after %s?", fullName(s.Name, zone), s.Name))
		}
		for _, data := range s.Data {
			if s.Type == "TXT" && strings.Contains(data, `\\;`) {
				add(Mistake, fault.New(fault.Usage, `%s TXT has \; in it: a \ is needed before ; only in zone files, outside of quotes`, fullName(s.Name, zone)))
			}
			if text, _ := unescaped(strings.Trim(data, `"`)); s.Type == "TXT" && firstTag().MatchString(text) {
				if i := strings.IndexFunc(text, func(r rune) bool { return r >= 0x80 }); i >= 0 {
					odd, _ := utf8.DecodeRuneInString(text[i:])
					add(Mistake, fault.New(fault.Usage, "%s TXT has %#U in it, which mail servers do not understand: write it with the characters of the keyboard", fullName(s.Name, zone), odd))
				}
			}
			severity, err := c.target(s, data)
			add(severity, err)
		}
	}
	return found
}

// whyRefused returns why BIND refuses a set, whatever its data are.
func (c *contents) whyRefused(s *Set) error {
	where := fullName(s.Name, c.zone)
	others := func() bool { // KEY may stand beside a CNAME, RFC 2535 §2.3.5
		for kind := range c.at[s.Name] {
			if kind != "CNAME" && kind != "KEY" {
				return true
			}
		}
		return false
	}
	switch {
	case s.Type == "CNAME" && s.Name == Apex:
		return fault.New(fault.Usage, "%s is a zone itself and cannot be a CNAME: %s", where, giveAddresses(s.Data[0]))
	case s.Type == "CNAME" && others():
		return fault.Hint(fault.New(fault.Usage, "%s has a CNAME and other records: a CNAME stands alone", where), "iwx-dns list %s", c.zone) // RFC 1034 §3.6.2
	case (s.Type == "CNAME" || s.Type == "DNAME") && len(s.Data) > 1:
		return fault.New(fault.Usage, "%s has %d %s records: there can be one", where, len(s.Data), s.Type)
	case s.Type == "NS" && strings.HasPrefix(s.Name, "*"):
		return fault.New(fault.Usage, "%s is a wildcard, which cannot have NS records", where) // RFC 4592 §4.2
	case slices.Contains([]string{"A", "AAAA", "MX"}, s.Type) && !isHost(strings.TrimPrefix(where, "*.")) && !(s.Type != "MX" && strings.HasPrefix(where, "gc._msdcs.")):
		return fault.Hint(fault.New(fault.Usage, "%s is not the name of a host, and cannot have %s records", where, s.Type), "a label of a host has letters, digits, and hyphens within") // RFC 952, RFC 1123 §2.1
	}
	return nil
}

// giveAddresses says what to do where some providers allow an alias, and DNS does not.
func giveAddresses(target string) string {
	return fmt.Sprintf("give it A and AAAA records with the addresses that dig +short %[1]s A %[1]s AAAA prints", target)
}

// obsolete returns why newer versions of BIND refuse a set.
func (c *contents) obsolete(s *Set) error {
	where := fullName(s.Name, c.zone)
	switch {
	case s.Type == "DS" && s.Name == Apex:
		return fault.Hint(fault.New(fault.Usage, "the DS record of %s belongs into the zone above it", where), "give it to the registrar of %s", where)
	case s.Type == "DS" && c.at[s.Name]["NS"] == nil:
		return fault.Hint(fault.New(fault.Usage, "%s has a DS record and no NS record: only a zone of its own has both", where), "first: iwx-dns add %s %s NS HOST", c.zone, s.Name) // RFC 4035 §2.4
	case s.Type == "URI" && slices.ContainsFunc(s.Data, func(data string) bool { return strings.HasSuffix(data, ` ""`) }):
		return fault.New(fault.Usage, "%s has a URI record with an empty target", where) // RFC 7553 §4.4
	}
	return nil
}

// hostName is a name of a host, RFC 1123 §2.1.
var hostName = input.Pattern(`^[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?(\.[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?)*\.?$`)

func isHost(name string) bool { return name == "." || hostName().MatchString(name) }

// leadsTo returns the name that a record leads to, "" for none. If host is set, BIND's check-names accepts
// only the name of a host.
func (c *contents) leadsTo(s *Set, fields []string) (target string, host bool) {
	switch s.Type {
	case "CNAME", "DNAME":
		return fields[0], false
	case "NS", "MX", "SRV", "AFSDB", "RT":
		return fields[len(fields)-1], true
	case "PTR":
		if strings.HasSuffix(c.zone, ".arpa") {
			return fields[0], true
		}
	case "HTTPS", "SVCB":
		return fields[1], fields[0] != "0"
	}
	return "", false
}

// target returns the problem with the name that a record leads to.
func (c *contents) target(s *Set, data string) (Severity, error) {
	fields := strings.Fields(data)
	target, host := c.leadsTo(s, fields)
	if target == "" || target == "." {
		return 0, nil
	}
	what := fullName(s.Name, c.zone) + " " + s.Type
	if host && !isHost(target) {
		err := fault.New(fault.Usage, "%s names %s, which is not the name of a host", what, target)
		if s.Type == "NS" && s.Name == Apex {
			err = fault.Hint(err, "set dns.nameservers in iwx.toml")
		}
		return Invalid, err
	}
	whole, err := wholeName(target, "")
	if err != nil {
		return Invalid, err
	}
	name, in := relativeName(whole, c.zone)
	if addr, err := netip.ParseAddr(name); err == nil {
		right := fmt.Sprintf("%s %s %s", s.Name, addressType(addr), addr)
		if s.Type != "CNAME" {
			right = fmt.Sprintf("%s %s %s, and mail %s %s", s.Name, s.Type, strings.TrimSpace(strings.Join(fields[:len(fields)-1], " ")+" mail"), addressType(addr), addr)
		}
		severity := Useless
		if s.Type == "NS" && s.Name == Apex {
			severity = Wrong
		}
		return severity, fault.Hint(fault.New(fault.Usage, "%s names %s, which is an address and not a name", what, addr), "as in: %s", right)
	}
	if !in {
		return 0, nil
	}
	question := ""
	if c.missingDot(name) {
		question = "; is a final dot missing after " + name + "?"
	}
	which := fmt.Sprintf("%s names %s, which", what, target)
	if s.Type != "CNAME" && s.Type != "DNAME" {
		return c.server(s, name, which, question)
	}
	switch {
	case s.Type == "CNAME" && c.followAliases(s.Name) == nil:
		return Useless, fault.New(fault.Usage, "%s leads back to it", which)
	case c.find(name) == nil && !c.inner[name] && !c.delegated(name) && !c.renamed(name): // RFC 4592 §2.2.2
		return Mistake, fault.New(fault.Usage, "%s is not in the zone%s", which, question)
	}
	return 0, nil
}

// server returns the problem with a name in the zone that a record gives to a server: it must have an
// address, and under its own name, RFC 2181 §10.3. The message begins with which, and may end with question.
func (c *contents) server(s *Set, name, which, question string) (Severity, error) {
	severity := Mistake
	switch {
	case s.Type == "NS" && s.Name == Apex:
		severity = Invalid
	case s.Type == "NS", s.Type == "MX", s.Type == "SRV":
		severity = Useless
	}
	sets := c.find(name)
	switch {
	case sets["CNAME"] != nil && severity > Mistake:
		return severity, fault.Hint(fault.New(fault.Usage, "%s is a CNAME", which), "name the host that the CNAME stands for")
	case s.Type == "NS" && s.Name == Apex && c.renamed(name):
		return severity, fault.Hint(fault.New(fault.Usage, "%s is below a DNAME", which), "set dns.nameservers in iwx.toml to names outside of the zone")
	case sets["A"] == nil && sets["AAAA"] == nil && sets["CNAME"] == nil && !c.delegated(name):
		return severity, fault.Hint(fault.New(fault.Usage, "%s has no address%s", which, question), "iwx-dns add %s %s A ADDRESS", c.zone, name)
	}
	return 0, nil
}

// missingDot reports whether a name in the zone is most likely a whole name that lacks its final dot:
// www.example.net.example.org.
func (c *contents) missingDot(name string) bool {
	labels := strings.Split(name, ".")
	last := labels[len(labels)-1]
	return len(labels) > 1 && slices.Contains([]string{"com", "net", "org", c.zone[strings.LastIndexByte(c.zone, '.')+1:]}, last)
}

// find returns the sets of a name, or of the wildcard for it, RFC 4592 §3.3.1.
func (c *contents) find(name string) map[string]*Set {
	if sets := c.at[name]; sets != nil || name == Apex || c.inner[name] {
		return sets
	}
	for rest := parentName(name); ; rest = parentName(rest) {
		switch {
		case rest == "":
			return c.at["*"]
		case c.at[rest] != nil || c.inner[rest]:
			return c.at["*."+rest]
		}
	}
}

// followAliases follows the aliases of a name, and returns the sets at their end: nil if they lead in a circle,
// and an empty map if they lead out of the zone.
func (c *contents) followAliases(name string) map[string]*Set {
	outside := map[string]*Set{}
	for range 100 { // aliases in a row; resolvers give up earlier
		if c.delegated(name) || c.at[name]["NS"] != nil && name != Apex {
			return outside
		}
		target := ""
		if sets := c.find(name); sets["CNAME"] != nil {
			target = sets["CNAME"].Data[0]
		} else if rest, to := c.dname(name); to != "" {
			target = rest + "." + to
		} else if sets == nil {
			return outside
		} else {
			return sets
		}
		whole, err := wholeName(target, "")
		if err != nil {
			return outside
		}
		in := false
		if name, in = relativeName(whole, c.zone); !in {
			return outside
		}
	}
	return nil
}

// dname returns the target of the DNAME above a name, and the labels between the two, RFC 6672 §2.2.
func (c *contents) dname(name string) (rest, target string) {
	for parent := parentName(name); name != Apex; parent = parentName(parent) {
		key, rest := parent, strings.TrimSuffix(name, "."+parent)
		if parent == "" {
			key, rest = Apex, name
		}
		if set := c.at[key]["DNAME"]; set != nil {
			return rest, set.Data[0]
		}
		if parent == "" {
			break
		}
	}
	return "", ""
}

// renamed reports whether a name lies beneath a DNAME.
func (c *contents) renamed(name string) bool {
	_, target := c.dname(name)
	return target != ""
}

// delegated reports whether a name lies in a zone beneath this one.
func (c *contents) delegated(name string) bool {
	for rest := parentName(name); rest != ""; rest = parentName(rest) {
		if c.at[rest]["NS"] != nil {
			return true
		}
	}
	return false
}

// fullName returns a name with its zone.
func fullName(name, zone string) string {
	if name == Apex {
		return zone
	}
	return name + "." + zone
}

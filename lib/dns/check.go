package dns

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode/utf8"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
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

// errorOf joins the problems that have at least a given severity. It returns nil if there are none.
func errorOf(problems []Problem, least Severity) error {
	var severe []error
	for _, p := range problems {
		if p.Severity >= least {
			severe = append(severe, p.Err)
		}
	}
	return errors.Join(severe...)
}

// contents has the sets of a zone by name and type.
type contents struct {
	zone  string
	at    map[string]map[string]*Set
	inner map[string]bool // names that have others beneath them
}

// contentsOf indexes the sets of a zone by name and type, and records which names have others below them.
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

// Problems checks all sets of a zone, and returns their problems in the order of list, each with a severity:
// from probable mistakes to errors for which BIND does not load the zone.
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
			add(Mistake, fault.New(fault.Usage, "%s: is a trailing dot missing after %s?", fullName(s.Name, zone), s.Name))
		}
		for _, tag := range []string{spf, dmarc} {
			if s.Type == "TXT" && len(s.Data) > 1 && len(without(s.Data, tag)) < len(s.Data)-1 {
				add(Mistake, fault.New(fault.Usage, "%s has several %s records, so mail servers accept none of them: merge them into one", fullName(s.Name, zone), strings.ToUpper(tag[2:len(tag)-1])))
			}
		}
		for _, data := range s.Data {
			if s.Type == "TXT" && strings.Contains(data, `\\;`) {
				add(Mistake, fault.New(fault.Usage, `%s TXT contains \; but ; only needs a \ in zone files, outside quotes`, fullName(s.Name, zone)))
			}
			// Texts of SPF, DKIM and DMARC must be ASCII. Pasting them often brings in other characters.
			if text, _ := unescaped(strings.Trim(data, `"`)); s.Type == "TXT" && firstTag().MatchString(text) {
				if i := strings.IndexFunc(text, func(r rune) bool { return r >= 0x80 }); i >= 0 {
					odd, _ := utf8.DecodeRuneInString(text[i:])
					add(Mistake, fault.New(fault.Usage, "%s TXT contains %#U, which mail servers do not understand: use plain ASCII characters", fullName(s.Name, zone), odd))
				}
			}
			add(c.checkTarget(s, data))
		}
	}
	return found
}

// whyRefused returns an error if BIND refuses a set because of its name, its type, or the other sets of that
// name. Otherwise it returns nil.
func (c *contents) whyRefused(s *Set) error {
	where := fullName(s.Name, c.zone)
	hasOtherTypes := func() bool { // KEY may stand beside a CNAME, RFC 2535 §2.3.5
		for kind := range c.at[s.Name] {
			if kind != "CNAME" && kind != "KEY" {
				return true
			}
		}
		return false
	}
	switch {
	case s.Type == "CNAME" && s.Name == Apex:
		return fault.New(fault.Usage, "%s is the zone apex and cannot be a CNAME: %s", where, giveAddresses(s.Data[0]))
	case s.Type == "CNAME" && hasOtherTypes():
		return fault.Hint(fault.New(fault.Usage, "%s has a CNAME and other records, which cannot coexist", where), "iwx-dns list %s", c.zone) // RFC 1034 §3.6.2
	case (s.Type == "CNAME" || s.Type == "DNAME") && len(s.Data) > 1:
		return fault.New(fault.Usage, "%s has %d %s records, but only one is allowed", where, len(s.Data), s.Type)
	case s.Type == "NS" && strings.HasPrefix(s.Name, "*"):
		return fault.New(fault.Usage, "%s is a wildcard, which cannot have NS records", where) // RFC 4592 §4.2
	case slices.Contains([]string{"A", "AAAA", "MX"}, s.Type) && !isHost(strings.TrimPrefix(where, "*.")) && !(s.Type != "MX" && strings.HasPrefix(where, "gc._msdcs.")):
		return fault.Hint(fault.New(fault.Usage, "%s is not a valid host name and cannot have %s records", where, s.Type), "host names may only contain letters, digits and hyphens, and a label cannot start or end with a hyphen") // RFC 952, RFC 1123 §2.1
	}
	return nil
}

// giveAddresses says what to do where some providers allow an alias, and DNS does not.
func giveAddresses(target string) string {
	return fmt.Sprintf("add A and AAAA records instead; to look up the addresses: dig +short %[1]s A %[1]s AAAA", target)
}

// obsolete returns an error for a set that BIND may load up to version 9.18, and newer versions refuse.
// Otherwise it returns nil.
func (c *contents) obsolete(s *Set) error {
	where := fullName(s.Name, c.zone)
	switch {
	case s.Type == "DS" && s.Name == Apex:
		return fault.Hint(fault.New(fault.Usage, "the DS record for %s belongs in the parent zone", where), "submit it to the registrar of %s", where)
	case s.Type == "DS" && c.at[s.Name]["NS"] == nil:
		return fault.Hint(fault.New(fault.Usage, "%s has a DS record but no NS record: DS records are only for delegated zones", where), "add the NS record first: iwx-dns add %s %s NS HOST", c.zone, s.Name) // RFC 4035 §2.4
	case s.Type == "URI" && slices.ContainsFunc(s.Data, func(data string) bool { return strings.HasSuffix(data, ` ""`) }):
		return fault.New(fault.Usage, "%s has a URI record with an empty target", where) // RFC 7553 §4.4
	}
	return nil
}

// hostName is a name of a host, RFC 1123 §2.1.
var hostName = input.Pattern(`^[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?(\.[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?)*\.?$`)

func isHost(name string) bool { return name == "." || hostName().MatchString(name) }

// targetName returns the name that a record points to, given the fields of its data, or "" if its type has
// none. mustBeHost is true if BIND's check-names accepts only the name of a host there.
func (c *contents) targetName(s *Set, fields []string) (target string, mustBeHost bool) {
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

// checkTarget checks the name that one record of s points to, such as the host of an MX. data is that of the
// record. It returns a problem with its severity, or a nil error. Names outside of the zone are checked only
// for their form.
func (c *contents) checkTarget(s *Set, data string) (Severity, error) {
	fields := strings.Fields(data)
	target, mustBeHost := c.targetName(s, fields)
	if target == "" || target == "." {
		return 0, nil
	}
	record := fullName(s.Name, c.zone) + " " + s.Type
	if mustBeHost && !isHost(target) {
		err := fault.New(fault.Usage, "%s points to %s, which is not a valid host name", record, target)
		if s.Type == "NS" && s.Name == Apex {
			err = fault.Hint(err, "set dns.nameservers in iwx.toml")
		}
		return Invalid, err
	}
	whole, err := wholeName(target, "")
	if err != nil {
		return Invalid, err
	}
	name, inZone := relativeName(whole, c.zone)
	// An IP address in place of a name is read as a name in the zone.
	if addr, err := netip.ParseAddr(name); err == nil {
		example := fmt.Sprintf("%s %s %s", s.Name, addressType(addr), addr)
		if s.Type != "CNAME" {
			example = fmt.Sprintf("%s %s %s, and mail %s %s", s.Name, s.Type, strings.TrimSpace(strings.Join(fields[:len(fields)-1], " ")+" mail"), addressType(addr), addr)
		}
		severity := Useless
		if s.Type == "NS" && s.Name == Apex {
			severity = Wrong
		}
		return severity, fault.Hint(fault.New(fault.Usage, "%s points to %s, which is an address instead of a name", record, addr), "for example: %s", example)
	}
	if !inZone {
		return 0, nil
	}
	dotHint := ""
	if c.missingDot(name) {
		dotHint = "; is a trailing dot missing after " + name + "?"
	}
	prefix := fmt.Sprintf("%s points to %s, which", record, target)
	if s.Type != "CNAME" && s.Type != "DNAME" {
		return c.checkServerName(s, name, prefix, dotHint)
	}
	switch {
	case s.Type == "CNAME" && c.followAliases(s.Name) == nil:
		return Useless, fault.Hint(fault.New(fault.Usage, "%s points back to it", prefix),
			"let the CNAME name a host that has an address; to see the names: iwx-dns list %s", c.zone)
	case c.find(name) == nil && !c.inner[name] && !c.delegated(name) && !c.renamed(name): // RFC 4592 §2.2.2
		return Mistake, fault.New(fault.Usage, "%s is not in the zone%s", prefix, dotHint)
	}
	return 0, nil
}

// checkServerName checks a name in the zone that a record of s, such as NS or MX, gives as its server. The
// name must have an address, and must not be an alias, RFC 2181 §10.3. It returns a problem with its
// severity, or a nil error. The message begins with prefix, and may end with dotHint.
func (c *contents) checkServerName(s *Set, name, prefix, dotHint string) (Severity, error) {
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
		return severity, fault.Hint(fault.New(fault.Usage, "%s is a CNAME", prefix), "use the target of the CNAME instead")
	case s.Type == "NS" && s.Name == Apex && c.renamed(name):
		return severity, fault.Hint(fault.New(fault.Usage, "%s is below a DNAME", prefix), "set dns.nameservers in iwx.toml to names outside the zone")
	case sets["A"] == nil && sets["AAAA"] == nil && sets["CNAME"] == nil && !c.delegated(name):
		return severity, fault.Hint(fault.New(fault.Usage, "%s has no address%s", prefix, dotHint), "iwx-dns add %s %s A ADDRESS", c.zone, name)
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

// find returns the sets of a name by type. If the name does not exist, it returns those of the wildcard
// below its closest existing ancestor, RFC 4592 §3.3.1. It returns nil if there are none.
func (c *contents) find(name string) map[string]*Set {
	if sets := c.at[name]; sets != nil || name == Apex || c.inner[name] {
		return sets
	}
	if parent := host.Closest(parentName(name), func(parent string) bool { return c.at[parent] != nil || c.inner[parent] }); parent != "" {
		return c.at["*."+parent]
	}
	return c.at["*"]
}

// followAliases follows the CNAME and DNAME records of a name, and returns the sets of the final name by
// type. It returns nil if they form a loop, and an empty map if the final name does not exist or is not in
// this zone.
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
		inZone := false
		if name, inZone = relativeName(whole, c.zone); !inZone {
			return outside
		}
	}
	return nil
}

// dname finds the closest DNAME above a name. It returns the labels of name below the DNAME, and the target
// of the DNAME, RFC 6672 §2.2. Both are "" if there is none.
func (c *contents) dname(name string) (rest, target string) {
	if parent := host.Closest(parentName(name), func(parent string) bool { return c.at[parent]["DNAME"] != nil }); parent != "" {
		return strings.TrimSuffix(name, "."+parent), c.at[parent]["DNAME"].Data[0]
	}
	if set := c.at[Apex]["DNAME"]; set != nil && name != Apex {
		return name, set.Data[0]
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
	return host.Closest(parentName(name), func(parent string) bool { return c.at[parent]["NS"] != nil }) != ""
}

// fullName returns a name with its zone.
func fullName(name, zone string) string {
	if name == Apex {
		return zone
	}
	return name + "." + zone
}

package dns

import (
	"cmp"
	_ "embed"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"text/template"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Compose returns all records of the zone but its SOA: the administrator's, and the defaults that they do
// not replace. The apex comes first, then the names in their order.
func (z *Zone) Compose(cluster *Defaults) ([]Set, error) {
	generated, err := z.defaults(cluster)
	if err != nil {
		return nil, err
	}
	return z.compose(cluster, generated), nil
}

func (z *Zone) compose(cluster *Defaults, generated []Set) []Set {
	replaced := map[Key]bool{}
	hasOwn, hasOwnCNAME := map[string]bool{}, map[string]bool{} // by name: the administrator's records
	for i := range z.Sets {
		set := &z.Sets[i]
		replaced[set.Key()] = true
		if len(set.Data) > 0 {
			hasOwn[set.Name] = true
			hasOwnCNAME[set.Name] = hasOwnCNAME[set.Name] || set.Type == "CNAME" && set.Name != Apex
		}
	}
	generated = lists.Filter(generated, func(set Set) bool { // A CNAME cannot share its name.
		return len(set.Data) > 0 && !hasOwnCNAME[set.Name] && !(set.Type == "CNAME" && hasOwn[set.Name])
	})
	list := lists.Filter(generated, func(set Set) bool { return !replaced[set.Key()] })
	for _, own := range z.Sets {
		if data := append(z.inherited(own, generated), own.Data...); len(data) > 0 {
			list = append(list, Set{Name: own.Name, Type: own.Type, TTL: own.TTL, Data: data, Custom: len(own.Data) > 0})
		}
	}
	list = z.addNameServers(list, cluster)
	for _, set := range z.Texts { // the challenges of a certificate authority
		if present := lookupSet(list, set.Key()); present != nil {
			present.Data = slices.Concat(present.Data, set.Data)
		} else if !hasOwnCNAME[set.Name] { // beside a CNAME it would make the zone invalid: let the challenge fail
			list = append(list, set)
		}
	}
	slices.SortFunc(list, compareSets)
	return list
}

// inherited returns the data of the generated records that are served along with one of the administrator's sets.
func (z *Zone) inherited(s Set, generated []Set) []string {
	needsSPF := func(d MailDomain) bool { return !d.Copied && d.Name == fullName(s.Name, z.Name) }
	if !s.Follows && (s.Type != "TXT" || len(s.Data) == 0 || !slices.ContainsFunc(z.Mail, needsSPF)) {
		return nil
	}
	data := without(findSet(generated, s.Key()).Data, slices.Concat(s.Data, s.Except)...)
	return lists.Filter(data, func(data string) bool { return s.Follows || IsSPF(data) })
}

// without returns the data of records, except those with the same identity as one of the others.
func without(data []string, others ...string) []string {
	gone := lists.Set(lists.Map(others, identity))
	return lists.Filter(data, func(data string) bool { return !gone[identity(data)] })
}

// addNameServers gives the cluster's servers in turn to those configured name servers in the zone that have no address.
// BIND would not load the zone otherwise.
func (z *Zone) addNameServers(list []Set, cluster *Defaults) []Set {
	l := sets{list}
	for i, full := range cluster.Nameservers {
		if name, inZone := relativeName(full, z.Name); inZone && len(cluster.Servers) > 0 {
			c := contentsOf(z.Name, l.list)
			if at := c.find(name); at["A"] == nil && at["AAAA"] == nil && at["CNAME"] == nil && !c.delegated(name) && !z.delegates(name) {
				l.addAddresses(name, cluster.Servers[i%len(cluster.Servers)].Addrs)
			}
		}
	}
	for i := len(list); i < len(l.list); i++ {
		l.list[i].TTL = findSet(z.Sets, l.list[i].Key()).TTL
	}
	return l.list
}

// Compare counts the records that are in both lists, only in after, and only in before. It ignores TTLs. A
// record in both counts as kept only if it is the administrator's in after, and not a default of the
// cluster.
func Compare(before, after []Set) (kept, added, deleted int) {
	old := map[string]bool{}
	defaults := 0
	for _, set := range before {
		for _, data := range set.Data {
			old[set.Name+" "+set.Type+" "+data] = true
		}
	}
	for _, set := range after {
		for _, data := range set.Data {
			switch {
			case !old[set.Name+" "+set.Type+" "+data]:
				added++
			case set.Custom:
				kept++
			default:
				defaults++
			}
		}
	}
	return kept, added, len(old) - kept - defaults
}

func compareSets(a, b Set) int {
	return cmp.Or(cmp.Compare(sortKey(a.Name), sortKey(b.Name)), cmp.Compare(rank(a.Type), rank(b.Type)), cmp.Compare(a.Type, b.Type))
}

// sortKey sorts names as RFC 4034 §6.1 does, label by label from the right.
func sortKey(name string) string {
	if name == Apex {
		return ""
	}
	labels := strings.Split(name, ".")
	slices.Reverse(labels)
	return strings.Join(labels, "\x00")
}

func rank(kind string) int {
	if i := slices.Index([]string{"NS", "A", "AAAA"}, kind); i >= 0 {
		return i
	}
	return 3
}

// defaults returns the records that the cluster gives a zone: its name servers, the delegations of zones
// below it, the records of the template unless the zone is imported, the addresses of sites in it, and its mail records.
func (z *Zone) defaults(cluster *Defaults) ([]Set, error) {
	list := &sets{}
	list.nameServers(Apex, z.Name, cluster)
	for _, cut := range z.Cuts {
		list.nameServers(cut, cut+"."+z.Name, cluster)
	}
	if !z.Imported || z.Kept {
		made, err := fromTemplate(z.Name, cluster)
		if err != nil {
			return nil, err
		}
		list.list = append(list.list, slices.DeleteFunc(made, func(set Set) bool {
			return list.has(set.Key()) || z.delegates(set.Name) || z.Kept && isAddress(set.Type) && (set.Name == Apex || set.Name == "www")
		})...)
	}
	for _, host := range z.SiteNames() {
		if host == Apex && !z.Imported { // The template decides.
			continue
		}
		// A site gets the cluster's addresses, unless its name has an alias, or in an imported zone an
		// address of either type.
		overrides := func(set Set) bool {
			return set.Name == host && !set.Follows && (set.Type == "CNAME" || z.Imported && isAddress(set.Type))
		}
		if !slices.ContainsFunc(list.list, overrides) && !slices.ContainsFunc(z.Sets, overrides) {
			list.addAddresses(host, cluster.Web)
		}
	}
	z.addMail(list, cluster)
	return list.list, nil
}

// delegates reports whether a name lies in a zone beneath this one.
func (z *Zone) delegates(name string) bool {
	return slices.ContainsFunc(z.Cuts, func(cut string) bool { return Within(name, cut) })
}

// sets collects sets.
type sets struct{ list []Set }

func (l *sets) has(key Key) bool { return lookupSet(l.list, key) != nil }

// nameServers adds the NS records for zone at name, which is the apex or a delegation. They name the
// configured name servers. If there are none, they name each server of the cluster as ns-SERVER in zone, and
// its addresses are added as glue.
func (l *sets) nameServers(name, zone string, cluster *Defaults) {
	set := Set{Name: name, Type: "NS", TTL: DefaultTTL}
	set.Data = lists.Map(cluster.Nameservers, func(n string) string { return n + "." })
	if len(set.Data) == 0 {
		for _, server := range cluster.Servers {
			if host := "ns-" + strings.NewReplacer(".", "-", "_", "-").Replace(strings.ToLower(server.Name)); len(server.Addrs) > 0 {
				set.Data = append(set.Data, host+"."+zone+".")
				if name != Apex {
					host += "." + name
				}
				l.addAddresses(host, server.Addrs)
			}
		}
	}
	if len(set.Data) > 0 {
		l.list = append(l.list, set)
	}
}

// addAddresses adds the A and AAAA records of a name.
func (l *sets) addAddresses(name string, addrs []netip.Addr) {
	for _, kind := range []string{"A", "AAAA"} {
		set := Set{Name: name, Type: kind, TTL: DefaultTTL}
		for _, addr := range addrs {
			if addressType(addr) == kind {
				set.Data = append(set.Data, addr.Unmap().String())
			}
		}
		if len(set.Data) > 0 && !l.has(set.Key()) {
			l.list = append(l.list, set)
		}
	}
}

// builtin is the built-in template of a site's zone. A template is a zone file with Fields for text/template.
// It has neither a SOA record nor NS records at the apex.
//
//go:embed default.zone
var builtin string

// Fields are the fields of a template.
type Fields struct {
	Domain string    // of the zone, without a final dot
	Web    []Address // that serve sites
	Mail   []Address // that accept mail
}

// Address is an address with the type of its record.
type Address struct {
	Type string // A or AAAA
	Addr netip.Addr
}

func addresses(list []netip.Addr) []Address {
	return lists.Map(list, func(addr netip.Addr) Address { return Address{addressType(addr), addr.Unmap()} })
}

func addressType(addr netip.Addr) string {
	if addr.Is4() || addr.Is4In6() {
		return "A"
	}
	return "AAAA"
}

// fromTemplate renders the template of zones for the zone of a site, and returns its records. It fails if
// the template is invalid, or makes records outside of the zone or ones that BIND refuses.
func fromTemplate(zone string, cluster *Defaults) ([]Set, error) {
	bad := func(err error) error { return fault.New(fault.Failed, "zone template: %w", err) }
	t, err := template.New("default.zone").Option("missingkey=error").Parse(cmp.Or(cluster.Template, builtin))
	if err != nil {
		return nil, bad(err)
	}
	var b strings.Builder
	if err := t.Execute(&b, Fields{Domain: zone, Web: addresses(cluster.Web), Mail: addresses(cluster.Mail)}); err != nil {
		return nil, bad(err)
	}
	f, err := Read(Source{Name: "default.zone", Text: []byte(b.String()), Zone: zone})
	if errors.Is(err, errEmpty) {
		return nil, nil
	}
	if err != nil {
		return nil, bad(err)
	}
	if i := slices.IndexFunc(f.LeftOut, func(l LeftOut) bool { return l.Why == outside }); i >= 0 {
		return nil, bad(fault.Errorf("%s: %s", strings.Join(f.LeftOut[i].Records, ", "), outside))
	}
	contents := contentsOf(zone, f.Sets)
	for i := range f.Sets {
		if err := contents.whyRefused(&f.Sets[i]); err != nil {
			return nil, bad(err)
		}
	}
	return f.Sets, nil
}

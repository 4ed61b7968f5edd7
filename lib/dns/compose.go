package dns

import (
	"cmp"
	"slices"
	"strings"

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
	list := z.merge(generated)
	z.addNameServers(list, cluster)
	for _, set := range z.Texts { // the challenges of a certificate authority
		if present := list.find(set.Key()); present != nil {
			present.Data = slices.Concat(present.Data, set.Data)
		} else if !list.has(Key{set.Name, "CNAME"}) { // Beside a CNAME it would make the zone invalid: let the challenge fail.
			list.add(set)
		}
	}
	slices.SortFunc(list.list, compareSets)
	return list.list
}

// merge combines the generated sets with the administrator's.
func (z *Zone) merge(generated []Set) *sets {
	own := setsOf(z.Sets)
	active := z.active(generated)
	merged := &sets{}
	for _, set := range active.list {
		if !own.has(set.Key()) {
			merged.add(set)
		}
	}
	for _, set := range z.Sets {
		data := slices.Concat(z.inherited(set, active), set.Data)
		if len(data) > 0 {
			merged.add(Set{Name: set.Name, Type: set.Type, TTL: set.TTL, Data: data, Custom: len(set.Data) > 0})
		}
	}
	return merged
}

// active returns the generated sets that no record of another type displaces. This is the one rule for names, in every
// kind of zone: a name keeps its generated addresses unless the administrator has given it an address of either family,
// or a CNAME. To keep one family all the same, it takes a set that says so with Follows.
func (z *Zone) active(generated []Set) *sets {
	own := setsOf(z.Sets)
	hasRecords := map[string]bool{}
	for _, set := range z.Sets {
		hasRecords[set.Name] = hasRecords[set.Name] || len(set.Data) > 0
	}
	active := &sets{}
	for _, set := range generated {
		switch {
		case len(set.Data) == 0:
		case set.Name != Apex && len(own.get(Key{set.Name, "CNAME"}).Data) > 0: // A CNAME cannot share its name.
		case set.Type == "CNAME" && hasRecords[set.Name]:
		case isAddress(set.Type) && own.get(otherFamily(set.Key())).replaces() && !own.get(set.Key()).Follows:
		default:
			active.add(set)
		}
	}
	return active
}

// otherFamily turns the key of A records into that of the name's AAAA records, and the reverse.
func otherFamily(key Key) Key {
	if key.Type == "A" {
		return Key{key.Name, "AAAA"}
	}
	return Key{key.Name, "A"}
}

// inherited returns the data of the generated records that are served along with one of the administrator's sets.
func (z *Zone) inherited(s Set, active *sets) []string {
	generated := active.get(s.Key()).Data
	needsSPF := func(d MailDomain) bool { return !d.Copied && d.Name == fullName(s.Name, z.Name) }
	if len(generated) == 0 || !s.Follows && (s.Type != "TXT" || len(s.Data) == 0 || !slices.ContainsFunc(z.Mail, needsSPF)) {
		return nil
	}
	data := without(generated, slices.Concat(s.Data, s.Except)...)
	return lists.Filter(data, func(data string) bool { return s.Follows || IsSPF(data) })
}

// without returns the data of records, except those with the same identity as one of the others.
func without(data []string, others ...string) []string {
	gone := lists.Set(lists.Map(others, identity))
	return lists.Filter(data, func(data string) bool { return !gone[identity(data)] })
}

// addNameServers gives the cluster's servers in turn to those configured name servers in the zone that have no address.
// BIND would not load the zone otherwise.
func (z *Zone) addNameServers(list *sets, cluster *Defaults) {
	first := len(list.list)
	for i, full := range cluster.Nameservers {
		name, inZone := relativeName(full, z.Name)
		if !inZone || len(cluster.Servers) == 0 {
			continue
		}
		c := contentsOf(z.Name, list.list)
		at := c.find(name)
		if at["A"] == nil && at["AAAA"] == nil && at["CNAME"] == nil && !c.delegated(name) && !z.delegates(name) {
			list.addAddresses(name, cluster.Servers[i%len(cluster.Servers)].Addrs)
		}
	}
	for i := first; i < len(list.list); i++ {
		list.list[i].TTL = findSet(z.Sets, list.list[i].Key()).TTL
	}
}

// Compare counts the records that are in both lists, only in after, and only in before. It ignores TTLs and the zone's
// own name servers, which no zone file changes.
func Compare(before, after []Set) (kept, added, deleted int) {
	old, current := countedRecords(before), countedRecords(after)
	for record := range current {
		if old[record] {
			kept++
		}
	}
	return kept, len(current) - kept, len(old) - kept
}

func countedRecords(list []Set) map[string]bool {
	records := map[string]bool{}
	for _, set := range WithoutNameServers(list) {
		for _, data := range set.Data {
			records[set.Name+" "+set.Type+" "+data] = true
		}
	}
	return records
}

// WithoutNameServers returns the composed sets of a zone, except for its own NS records and their generated addresses.
func WithoutNameServers(list []Set) []Set {
	isServer := map[string]bool{}
	for _, name := range findSet(list, Key{Apex, "NS"}).Data {
		label, _, _ := strings.Cut(name, ".")
		isServer[label] = true
	}
	return lists.Filter(list, func(set Set) bool { return set.Key() != Key{Apex, "NS"} && (set.Custom || !isServer[set.Name]) })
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

package dns

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Add adds a record with data to the set of key, whose generated records still follow the cluster. ttl applies to the
// whole set; nil keeps it. changed is false if the record is there already. Add fails if the zone would become invalid,
// or a name of a site would no longer lead to the cluster.
func (z *Zone) Add(cluster *Defaults, key Key, data string, ttl *uint32) (changed bool, err error) {
	generated, err := z.defaults(cluster)
	if err != nil {
		return false, err
	}
	before, own := z.compose(cluster, generated), z.own(generated, key)
	namesHost := slices.Contains([]string{"CNAME", "DNAME", "MX", "NS", "PTR", "SRV"}, key.Type)
	same := func(d string) bool { return d == data || namesHost && strings.EqualFold(d, data) }
	has := slices.ContainsFunc(append(z.inherited(own, generated), own.Data...), same)
	if has && (ttl == nil || *ttl == own.TTL) {
		return false, nil
	}
	if len(own.Data) == 0 && !own.Follows && slices.ContainsFunc(findSet(generated, key).Data, IsSPF) {
		own.Except = []string{spf} // It was deleted with the whole set.
	}
	if !has {
		own.Data = append(slices.Clone(own.Data), data)
	}
	if err := z.put(cluster, own, ttl, generated, before); err != nil {
		return false, err
	}
	after, _ := z.Compose(cluster) // put has composed the same zone.
	if lost := z.Lost(cluster, before, after); len(lost) > 0 {
		return true, fault.Hint(fault.New(fault.Usage, "after adding this record, %s", strings.Join(lost, "; ")),
			"to point the name elsewhere, first run: iwx-dns delete %s %s", z.Name, key.Name)
	}
	return true, nil
}

// Edit replaces the records of the set of key with a single record of data. If data is "", it changes only the
// TTL. A ttl of nil keeps the TTL. changed is false if the set is like that already.
func (z *Zone) Edit(cluster *Defaults, key Key, data string, ttl *uint32) (changed bool, err error) {
	generated, err := z.defaults(cluster)
	if err != nil {
		return false, err
	}
	before, own := z.compose(cluster, generated), z.own(generated, key)
	switch served := findSet(before, key); {
	case len(served.Data) == 0:
		return false, z.missing(key)
	case data != "" && !slices.Equal(served.Data, []string{data}):
		own.Except = lists.Filter(lists.Map(without(slices.Concat(served.Data, own.Except), data), identity), IsSPF)
		own.Data, own.Follows = []string{data}, false
	case ttl == nil || *ttl == served.TTL:
		return false, nil
	case len(own.Data) == 0:
		own.Follows = true
	}
	return true, z.put(cluster, own, ttl, generated, before)
}

// Delete deletes the record of key that has data. If data is "", it deletes the whole set, and if key.Type
// is "" too, all sets of the name. It returns the number of deleted records, and fails if there are none.
func (z *Zone) Delete(cluster *Defaults, key Key, data string) (n int, err error) {
	generated, err := z.defaults(cluster)
	if err != nil {
		return 0, err
	}
	list := z.compose(cluster, generated)
	matches := func(d string) bool { // Case matters only in quoted text.
		return data == "" || d == data || !strings.Contains(d, `"`) && strings.EqualFold(d, data)
	}
	for _, set := range list {
		if set.Name != key.Name || key.Type != "" && set.Type != key.Type {
			continue
		}
		own := z.own(generated, set.Key())
		inherited := z.inherited(own, generated)
		gone := len(lists.Filter(slices.Concat(inherited, own.Data), matches))
		if n += gone; gone == 0 {
			continue
		}
		own.Data = lists.Filter(own.Data, func(d string) bool { return !matches(d) })
		own.Except = slices.Concat(own.Except, lists.Map(lists.Filter(inherited, matches), identity))
		switch {
		case len(own.Data) > 0:
			if set.Type != "TXT" && len(inherited) > 0 && len(without(inherited, own.Except...)) == 0 {
				own.Follows, own.Except = false, nil // The cluster has no part in this set any more.
			}
		case gone < len(set.Data), len(inherited) == 0 && identity(data) != data: // A generated policy takes over.
			own.Follows = true
		case z.Imported && set.Custom && leadsSomewhere(set.Type) && !slices.ContainsFunc(set.Data, cluster.isWeb):
			z.Reset(set.Name, set.Type) // The former host's address gives way to the cluster's.
			continue
		default:
			own.Follows, own.Except = false, nil
		}
		z.Reset(set.Name, set.Type) // In an imported zone, that may uncover a generated set.
		uncovered, _ := z.defaults(cluster)
		z.store(own, findSet(uncovered, set.Key()))
	}
	if n == 0 {
		return 0, z.missing(key)
	}
	return n, z.Check(cluster, list)
}

func (z *Zone) missing(key Key) error {
	return fault.Hint(fault.New(fault.Failed, "%s has no such record: %s", fullName(key.Name, z.Name), strings.TrimSpace(key.Name+" "+key.Type)), "iwx-dns list %s", z.Name)
}

// findSet returns the set of a key, without Data if there is none.
func findSet(list []Set, key Key) Set {
	if set := lookupSet(list, key); set != nil {
		return *set
	}
	return Set{Name: key.Name, Type: key.Type, TTL: DefaultTTL}
}

func lookupSet(list []Set, key Key) *Set {
	return lists.Find(list, func(s Set) bool { return s.Key() == key })
}

// Owns reports whether a record is the administrator's.
func (z *Zone) Owns(key Key, data string) bool {
	return slices.Contains(findSet(z.Sets, key).Data, data)
}

// Stored returns the zone's own set with a key, or nil if it has none.
func (z *Zone) Stored(key Key) *Set { return lookupSet(z.Sets, key) }

// own returns the administrator's set of a key, or else one that would change nothing.
func (z *Zone) own(generated []Set, key Key) Set {
	if set := z.Stored(key); set != nil {
		return *set
	}
	follows := slices.ContainsFunc(generated, func(s Set) bool { // In an imported zone, an address replaces both types.
		return s.Name == key.Name && len(s.Data) > 0 && (s.Type == key.Type || z.Imported && isAddress(s.Type) && isAddress(key.Type))
	})
	return Set{Name: key.Name, Type: key.Type, TTL: findSet(generated, key).TTL, Follows: follows}
}

// put stores set in place of the records with its name and type, and checks the zone. A ttl of nil keeps
// that of the set. before has the zone's sets before the change, so that only new problems count.
func (z *Zone) put(cluster *Defaults, set Set, ttl *uint32, generated, before []Set) error {
	if z.delegates(set.Name) && set.Type != "NS" && set.Type != "DS" {
		return fault.New(fault.Usage, "%s belongs to another zone below %s", fullName(set.Name, z.Name), z.Name)
	}
	if ttl != nil {
		set.TTL = *ttl
	}
	z.store(set, findSet(generated, set.Key()))
	return z.Check(cluster, before)
}

// store puts a set among the administrator's, in place of the one with its key, unless it makes no difference to the
// generated set.
func (z *Zone) store(set, generated Set) {
	z.Reset(set.Name, set.Type)
	if len(set.Data)+len(set.Except) > 0 || set.Follows && set.TTL != generated.TTL || !set.Follows && len(generated.Data) > 0 {
		z.Sets = append(z.Sets, set)
		slices.SortFunc(z.Sets, compareSets)
	}
}

// Check fails if a change has made records that resolvers cannot use, or if BIND would not load the zone.
// before has the zone's sets before the change.
func (z *Zone) Check(cluster *Defaults, before []Set) error {
	after, err := z.Compose(cluster)
	if err != nil {
		return err
	}
	if err := errorOf(newProblems(z.Name, before, after), Useless); err != nil {
		return err
	}
	_, err = Render(z, cluster)
	return err
}

// Warnings returns warnings about a valid change: records that resolvers cannot use, or that are mostly a
// mistake, and names of sites that no longer lead to the cluster. before has the zone's sets before the
// change.
func (z *Zone) Warnings(cluster *Defaults, before []Set) (list []string, err error) {
	after, err := z.Compose(cluster)
	if err != nil {
		return nil, err
	}
	list = lists.Map(newProblems(z.Name, before, after), func(p Problem) string { return p.Err.Error() })
	return append(list, z.Lost(cluster, before, after)...), nil
}

// newProblems returns the problems that a change has made.
func newProblems(zone string, before, after []Set) []Problem {
	known := lists.Set(lists.Map(Problems(zone, before), func(p Problem) string { return p.Err.Error() }))
	return slices.DeleteFunc(Problems(zone, after), func(p Problem) bool { return known[p.Err.Error()] })
}

// Lost returns a sentence for each name of a site that resolves to an address of the cluster with the sets
// before, and no longer with the sets after.
func (z *Zone) Lost(cluster *Defaults, before, after []Set) (list []string) {
	oldContents, newContents := contentsOf(z.Name, before), contentsOf(z.Name, after)
	for _, host := range z.SiteNames() {
		current := newContents.addresses(host)
		gone := slices.DeleteFunc(oldContents.addresses(host), func(addr string) bool {
			return slices.Contains(current, addr) || !cluster.isWeb(addr)
		})
		if len(gone) > 0 {
			list = append(list, fmt.Sprintf("%s belongs to a site, but no longer points to the cluster's %s", fullName(host, z.Name), strings.Join(gone, " ")))
		}
	}
	return list
}

// addresses returns the addresses that resolvers find for a name in the zone.
func (c *contents) addresses(name string) (list []string) {
	sets := c.followAliases(name)
	for _, kind := range []string{"A", "AAAA"} {
		if sets[kind] != nil {
			list = append(list, sets[kind].Data...)
		}
	}
	return list
}

package dns

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
)

// Add adds a record with data to the set of key. From then on, that set is the administrator's and no longer
// follows the cluster. ttl applies to the whole set; nil keeps it. changed is false if the record is there
// already. Add fails if the zone would become invalid, or a name of a site would no longer lead to the
// cluster.
func (z *Zone) Add(cluster *Defaults, key Key, data string, ttl *uint32) (changed bool, err error) {
	before, err := z.Compose(cluster)
	if err != nil {
		return false, err
	}
	set := findSet(before, key)
	has := slices.Contains(set.Data, data)
	if has && (ttl == nil || *ttl == set.TTL) {
		return false, nil
	}
	if !has {
		set.Data = append(slices.Clone(set.Data), data)
	}

	// In an imported zone, the administrator's addresses replace the cluster's of both types. Keep the
	// cluster's of the other type.
	isAddress := func(kind string) bool { return kind == "A" || kind == "AAAA" }
	for _, other := range before {
		if z.Imported && isAddress(key.Type) && isAddress(other.Type) && other.Name == key.Name && other.Type != key.Type && !other.Custom {
			if err := z.replace(cluster, other); err != nil {
				return false, err
			}
		}
	}
	if err := z.put(cluster, set, ttl, before); err != nil {
		return false, err
	}
	after, err := z.Compose(cluster)
	if err != nil {
		return false, err
	}
	if lost := z.Lost(cluster, before, after); len(lost) > 0 {
		return true, fault.Hint(fault.New(fault.Usage, "after adding this record, %s", strings.Join(lost, "; ")),
			"to point the name elsewhere, first run: iwx-dns delete %s %s", z.Name, key.Name)
	}
	return true, nil
}

// Edit replaces the records of the set of key with a single record of data. If data is "", it changes only the
// TTL. A ttl of nil keeps the TTL. changed is false if the set is like that already.
func (z *Zone) Edit(cluster *Defaults, key Key, data string, ttl *uint32) (changed bool, err error) {
	before, err := z.Compose(cluster)
	if err != nil {
		return false, err
	}
	set := findSet(before, key)
	if len(set.Data) == 0 {
		return false, z.missing(key)
	}
	old := set
	if data != "" {
		set.Data = []string{data}
	}
	if slices.Equal(set.Data, old.Data) && (ttl == nil || *ttl == old.TTL) {
		return false, nil
	}
	return true, z.put(cluster, set, ttl, before)
}

// Delete deletes the record of key that has data. If data is "", it deletes the whole set, and if key.Type
// is "" too, all sets of the name. It returns the number of deleted records, and fails if there are none.
func (z *Zone) Delete(cluster *Defaults, key Key, data string) (n int, err error) {
	list, err := z.Compose(cluster)
	if err != nil {
		return 0, err
	}
	for _, set := range list {
		if set.Name != key.Name || key.Type != "" && set.Type != key.Type {
			continue
		}
		had := len(set.Data)
		wasForeign := z.Imported && set.Custom && leadsSomewhere(set.Type) && !slices.ContainsFunc(set.Data, cluster.isWeb)
		set.Data = slices.DeleteFunc(slices.Clone(set.Data), func(d string) bool { // Case matters only in quoted text.
			return data == "" || d == data || !strings.Contains(d, `"`) && strings.EqualFold(d, data)
		})
		if had == len(set.Data) {
			continue
		}
		if n += had - len(set.Data); wasForeign && len(set.Data) == 0 { // The former host's address gives way to the cluster's.
			z.Reset(set.Name, set.Type)
		} else if err := z.replace(cluster, set); err != nil {
			return n, err
		}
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
	if i := slices.IndexFunc(list, func(o Set) bool { return o.Key() == key }); i >= 0 {
		return list[i]
	}
	return Set{Name: key.Name, Type: key.Type, TTL: DefaultTTL}
}

// put stores set in place of the records with its name and type, and checks the zone. A ttl of nil keeps
// that of the set. before has the zone's sets before the change, so that only new problems count.
func (z *Zone) put(cluster *Defaults, set Set, ttl *uint32, before []Set) error {
	if z.delegates(set.Name) && set.Type != "NS" && set.Type != "DS" {
		return fault.New(fault.Usage, "%s belongs to another zone below %s", fullName(set.Name, z.Name), z.Name)
	}
	if ttl != nil {
		set.TTL = *ttl
	}
	if err := z.replace(cluster, set); err != nil {
		return err
	}
	return z.Check(cluster, before)
}

// replace stores set among the administrator's sets, in place of one with the same name and type. A set
// without data is stored only if it has to hide a default record.
func (z *Zone) replace(cluster *Defaults, set Set) error {
	z.Sets = slices.DeleteFunc(slices.Clone(z.Sets), func(o Set) bool { return o.Key() == set.Key() })
	if len(set.Data) == 0 {
		list, err := z.defaults(cluster)
		if err != nil || !slices.ContainsFunc(list, func(o Set) bool { return o.Key() == set.Key() }) {
			return err
		}
	}
	z.Sets = append(z.Sets, set)
	slices.SortFunc(z.Sets, compareSets)
	return nil
}

// Check fails if a change has made records that resolvers cannot use, or if BIND would not load the zone.
// before has the zone's sets before the change.
func (z *Zone) Check(cluster *Defaults, before []Set) error {
	after, err := z.Compose(cluster)
	if err != nil {
		return err
	}
	var faults []error
	for _, p := range newProblems(z.Name, before, after) {
		if p.Severity >= Useless {
			faults = append(faults, p.Err)
		}
	}
	if len(faults) > 0 {
		return errors.Join(faults...)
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
	for _, p := range newProblems(z.Name, before, after) {
		list = append(list, p.Err.Error())
	}
	return append(list, z.Lost(cluster, before, after)...), nil
}

// newProblems returns the problems that a change has made.
func newProblems(zone string, before, after []Set) []Problem {
	known := map[string]bool{}
	for _, p := range Problems(zone, before) {
		known[p.Err.Error()] = true
	}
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

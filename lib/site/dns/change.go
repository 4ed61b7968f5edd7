package dns

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
)

// Add adds a record to its set, which is the administrator's from then on. The TTL is that of the
// whole set; nil keeps it. Add reports false if the record is there already.
func (z *Zone) Add(s *Defaults, key Key, data string, ttl *uint32) (changed bool, err error) {
	before, err := z.Compose(s)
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
		if z.Imported && isAddress(key.Type) && isAddress(other.Type) && other.Name == key.Name && other.Type != key.Type && !other.Own {
			if err := z.replace(s, other); err != nil {
				return false, err
			}
		}
	}
	if err := z.put(s, set, ttl, before); err != nil {
		return false, err
	}
	after, err := z.Compose(s)
	if err != nil {
		return false, err
	}
	if lost := z.Lost(s, before, after); len(lost) > 0 {
		return true, fault.Hint(fault.New(fault.Usage, "with this record, %s", strings.Join(lost, "; ")),
			"if the name is to lead elsewhere, first: iwx-dns delete %s %s", z.Name, key.Name)
	}
	return true, nil
}

// Edit replaces the records of a set by one, or with data "" changes the TTL alone. It reports false
// if nothing changes.
func (z *Zone) Edit(s *Defaults, key Key, data string, ttl *uint32) (changed bool, err error) {
	before, err := z.Compose(s)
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
	return true, z.put(s, set, ttl, before)
}

// Delete deletes a record, with data "" its set, or without a type everything at the name. It returns
// how many records it has deleted.
func (z *Zone) Delete(s *Defaults, key Key, data string) (n int, err error) {
	list, err := z.Compose(s)
	if err != nil {
		return 0, err
	}
	for _, set := range list {
		if set.Name != key.Name || key.Type != "" && set.Type != key.Type {
			continue
		}
		had := len(set.Data)
		set.Data = slices.DeleteFunc(slices.Clone(set.Data), func(d string) bool { return data == "" || strings.EqualFold(d, data) })
		if had == len(set.Data) {
			continue
		}
		n += had - len(set.Data)
		if err := z.replace(s, set); err != nil {
			return n, err
		}
	}
	if n == 0 {
		return 0, z.missing(key)
	}
	return n, z.check(s, list)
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

// put replaces the records with the name and the type of set, and checks the zone. A ttl of nil keeps that of the set. before has
// the records of the zone until now.
func (z *Zone) put(s *Defaults, set Set, ttl *uint32, before []Set) error {
	if z.delegates(set.Name) && set.Type != "NS" && set.Type != "DS" {
		return fault.New(fault.Usage, "%s lies in another zone beneath %s", fullName(set.Name, z.Name), z.Name)
	}
	if ttl != nil {
		set.TTL = *ttl
	}
	if err := z.replace(s, set); err != nil {
		return err
	}
	return z.check(s, before)
}

// replace replaces a set by the administrator's. It keeps an empty set only to hide a default of the
// zone.
func (z *Zone) replace(s *Defaults, set Set) error {
	z.Sets = slices.DeleteFunc(slices.Clone(z.Sets), func(o Set) bool { return o.Key() == set.Key() })
	if len(set.Data) == 0 {
		list, err := z.defaults(s)
		if err != nil || !slices.ContainsFunc(list, func(o Set) bool { return o.Key() == set.Key() }) {
			return err
		}
	}
	z.Sets = append(z.Sets, set)
	slices.SortFunc(z.Sets, compareSets)
	return nil
}

// check fails if a change makes records that resolvers cannot use, or a zone that BIND does not load.
func (z *Zone) check(s *Defaults, before []Set) error {
	after, err := z.Compose(s)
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
	_, err = Render(z, s)
	return err
}

// Warnings returns warnings about a valid change: records that resolvers cannot use, or that are mostly a
// mistake, and names of sites that no longer lead to the cluster. before has the zone's sets before the
// change.
func (z *Zone) Warnings(s *Defaults, before []Set) (list []string, err error) {
	after, err := z.Compose(s)
	if err != nil {
		return nil, err
	}
	for _, p := range newProblems(z.Name, before, after) {
		list = append(list, p.Err.Error())
	}
	return append(list, z.Lost(s, before, after)...), nil
}

// newProblems returns the problems that a change has made.
func newProblems(zone string, before, after []Set) []Problem {
	known := map[string]bool{}
	for _, p := range Problems(zone, before) {
		known[p.Err.Error()] = true
	}
	return slices.DeleteFunc(Problems(zone, after), func(p Problem) bool { return known[p.Err.Error()] })
}

// Lost returns a sentence for each name of a site that no longer leads to an address of the cluster.
func (z *Zone) Lost(s *Defaults, before, after []Set) (list []string) {
	oldContents, newContents := contentsOf(z.Name, before), contentsOf(z.Name, after)
	hosts := z.Hosts
	if !z.Imported {
		hosts = append([]string{Apex}, hosts...)
	}
	for _, host := range hosts {
		now := newContents.addresses(host)
		gone := slices.DeleteFunc(oldContents.addresses(host), func(addr string) bool {
			cluster := func(web netip.Addr) bool { return web.Unmap().String() == addr }
			return slices.Contains(now, addr) || !slices.ContainsFunc(s.Web, cluster)
		})
		if len(gone) > 0 {
			list = append(list, fmt.Sprintf("%s is a name of a site, and no longer leads to the cluster's %s", fullName(host, z.Name), strings.Join(gone, " ")))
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

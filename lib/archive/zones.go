package archive

import (
	"slices"

	"iwx/lib/dns"
	"iwx/lib/sys/lists"
)

// In archives, snapshots and account files, an AAAA set in a site's zone stands beside the generated A records, as it did in the
// versions that first wrote them. In the state it displaces them. So a file has an empty A set for a name that has only
// its own IPv6 addresses, and the state has one that follows the cluster for a name that keeps the generated ones.

// ForFile returns the account as a file has it. The result shares most of its data with a.
func (a *Account) ForFile() *Account {
	written := *a
	written.Zones = slices.Clone(a.Zones)
	for i := range written.Zones {
		zone := &written.Zones[i]
		zone.Sets = slices.Clone(zone.Sets)
		for _, name := range a.namesWithOnlyIPv6(zone) {
			zone.Sets = append(zone.Sets, dns.Set{Name: name, Type: "A"})
		}
	}
	return &written
}

// FromFile undoes ForFile for an account that was read from a file. present has the zones that it is going to change, if
// any: an empty set stays if it has to replace one of theirs.
func (a *Account) FromFile(present ...dns.Zone) {
	index := dns.IndexOf(present)
	for i := range a.Zones {
		zone := &a.Zones[i]
		keepIPv4 := a.namesWithOnlyIPv6(zone)
		hasIPv6 := lists.Set(namesWithOwnIPv6(zone))
		zone.Sets = slices.DeleteFunc(zone.Sets, func(set dns.Set) bool {
			if set.Type != "A" || len(set.Data) > 0 || set.Follows || !hasIPv6[set.Name] {
				return false
			}
			return index[zone.Name] == nil || index[zone.Name].Stored(set.Key()) == nil
		})
		for _, name := range keepIPv4 {
			zone.Sets = append(zone.Sets, dns.Set{Name: name, Type: "A", TTL: dns.DefaultTTL, Follows: true})
		}
	}
}

// namesWithOnlyIPv6 returns the names in a site's zone for which the cluster generates addresses, and that have an AAAA
// set of their own but no A set.
func (a *Account) namesWithOnlyIPv6(zone *dns.Zone) []string {
	if zone.Imported && !zone.Kept {
		return nil
	}
	isGenerated := lists.Set(append(a.SiteNames(), zone.Absolute("www"), zone.Absolute("mail")))
	isStored := lists.Set(lists.Map(zone.Sets, dns.Set.Key))
	return lists.Filter(namesWithOwnIPv6(zone), func(name string) bool {
		return isGenerated[zone.Absolute(name)] && !isStored[dns.Key{Name: name, Type: "A"}]
	})
}

func namesWithOwnIPv6(zone *dns.Zone) (names []string) {
	for _, set := range zone.Sets {
		if set.Type == "AAAA" && len(set.Data) > 0 && !set.Follows {
			names = append(names, set.Name)
		}
	}
	return names
}

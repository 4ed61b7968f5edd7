package dns

import (
	"slices"

	"iwx/lib/sys/lists"
)

// Upgrade converts a zone from an earlier version, so that it keeps giving the same answers. Wherever today's rules would
// give another one, it adds a set that list shows. It reports whether the zone has changed, and must run only once.
func (z *Zone) Upgrade(cluster *Defaults) (changed bool) {
	z.Texts = nil
	base, err := z.baseDefaults(cluster)
	if err != nil { // The zone is still served as it was before the template broke, most likely with the usual names.
		usual := *cluster
		usual.Template = ""
		return cluster.Template != "" && z.Upgrade(&usual)
	}
	before := slices.Clone(z.Sets)
	z.upgradeFamilies(setsOf(base))
	z.upgradeDisplacedCNAMEs(setsOf(base))
	z.upgradeMX(cluster)
	base, _ = z.baseDefaults(cluster) // The template is the same, but the spare names are gone.
	z.upgradeWildcards(cluster, base)
	slices.SortFunc(z.Sets, compareSets)
	return !slices.EqualFunc(before, z.Sets, func(a, b Set) bool {
		return a.Key() == b.Key() && a.Follows == b.Follows && slices.Equal(a.Data, b.Data)
	})
}

// upgradeFamilies keeps what earlier versions made of an address set. For a site's name in an imported zone, any such set hid
// both families, even a removal. Everywhere else it only hid its own.
func (z *Zone) upgradeFamilies(generated *sets) {
	own, isSiteName := setsOf(z.Sets), lists.Set(z.SiteNames())
	for _, set := range z.Sets {
		if !isAddress(set.Type) || set.Follows {
			continue
		}
		key := otherFamily(set.Key())
		other := own.get(key)
		switch {
		case z.Imported && isSiteName[set.Name]:
			if other.Follows || !own.has(key) && !set.replaces() {
				other.Follows, other.Except = false, nil
				own.add(other)
			}
		case set.replaces() && !own.has(key) && generated.has(key):
			own.add(Set{Name: key.Name, Type: key.Type, TTL: generated.get(key).TTL, Follows: true})
		}
	}
	z.Sets = own.list
}

// upgradeDisplacedCNAMEs keeps a site's name without an address if other records have displaced the template's CNAME.
func (z *Zone) upgradeDisplacedCNAMEs(generated *sets) {
	for _, name := range z.Hosts {
		if generated.has(Key{name, "CNAME"}) && generated.hasAddress(name) {
			z.removeAddresses(name)
		}
	}
}

// upgradeMX keeps the MX records of domains whose mail server's name is a CNAME, which had no spare name before.
func (z *Zone) upgradeMX(cluster *Defaults) {
	for _, d := range z.Mail {
		if !z.needsSpareHost(d) {
			continue
		}
		key := Key{z.Relative(d.Name), "MX"}
		former := *z
		former.Mail = nil
		list, _ := former.Compose(cluster) // The caller has composed the zone.
		z.insert(findSet(list, key))
	}
}

// upgradeWildcards keeps the names below wildcards without an address that had none before.
func (z *Zone) upgradeWildcards(cluster *Defaults, base []Set) {
	own := setsOf(z.Sets)
	for _, shadowed := range z.namesBelowWildcards(cluster, base) {
		name := shadowed.name
		if shadowed.copies == nil || own.hasAddress(name) || len(own.get(Key{name, "CNAME"}).Data) > 0 {
			continue
		}
		kinds := []string{"A", "AAAA"}
		if shadowed.copies[0].Type == "CNAME" {
			kinds = []string{"CNAME"}
		}
		for _, kind := range kinds {
			own.add(Set{Name: name, Type: kind, TTL: DefaultTTL})
		}
	}
	z.Sets = own.list
}

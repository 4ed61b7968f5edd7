package dns

import (
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/sys/lists"
)

// leadsSomewhere reports whether records of a type decide which server a browser connects to.
func leadsSomewhere(kind string) bool {
	return kind == "A" || kind == "AAAA" || kind == "CNAME" || kind == "HTTPS"
}

func (d *Defaults) isWeb(addr string) bool {
	return slices.ContainsFunc(d.Web, func(web netip.Addr) bool { return web.Unmap().String() == addr })
}

func isAddress(kind string) bool { return kind == "A" || kind == "AAAA" }

// has reports whether an address is one of the cluster's.
func (d *Defaults) has(text string) bool {
	addr, _ := netip.ParseAddr(text)
	return d.isWeb(text) || slices.Contains(d.Mail, addr) || slices.ContainsFunc(d.Servers, func(h Host) bool { return slices.Contains(h.Addrs, addr) })
}

// Reset removes the administrator's records of a name and some types, so that the defaults apply again.
func (z *Zone) Reset(name string, kinds ...string) {
	z.Sets = slices.DeleteFunc(slices.Clone(z.Sets), func(s Set) bool { return s.Name == name && slices.Contains(kinds, s.Type) })
}

// Revert is Reset for one type, as the administrator asks for it. A name that was removed returns with both address
// families. changed is false if there was nothing to undo.
func (z *Zone) Revert(cluster *Defaults, key Key) (changed bool, err error) {
	own := z.Stored(key)
	if own == nil {
		return false, nil
	}
	if other := otherFamily(key); isAddress(key.Type) && isRemoval(own) && isRemoval(z.Stored(other)) {
		z.Reset(other.Name, other.Type)
	}
	z.Reset(key.Name, key.Type)
	generated, err := z.defaults(cluster)
	if err != nil {
		return false, err
	}
	z.tidyAddresses(key.Name, setsOf(generated))
	return true, nil
}

// Elsewhere returns the records because of which a site's name does not lead to the cluster alone, such as
// "example.org A 192.0.2.1". sets are the zone's composed records.
func (z *Zone) Elsewhere(cluster *Defaults, sets []Set, name string) (records []string) {
	addrs := contentsOf(z.Name, sets).addresses(name)
	isHere := len(addrs) > 0 && !slices.ContainsFunc(addrs, func(addr string) bool { return !cluster.isWeb(addr) })
	hintsElsewhere := func(data string) bool {
		return strings.Contains(data, "hint=") && !slices.ContainsFunc(addrs, func(addr string) bool { return strings.Contains(data, addr) })
	}
	for _, set := range z.Sets {
		if set.Follows && len(set.Data) == 0 {
			continue
		}
		if set.Name == name && leadsSomewhere(set.Type) && (!isHere || slices.ContainsFunc(set.Data, hintsElsewhere)) {
			records = append(records, strings.TrimSpace(fullName(name, z.Name)+" "+set.Type+" "+strings.Join(set.Data, " ")))
		}
	}
	return records
}

// IsMailHost reports whether an MX record among the zone's composed records leads to a name, if only through a CNAME.
func (z *Zone) IsMailHost(sets []Set, name string) bool {
	contents := contentsOf(z.Name, sets)
	for _, set := range lists.Filter(sets, func(s Set) bool { return s.Type == "MX" }) {
		for _, data := range set.Data {
			if host, inZone := relativeName(Target(data), z.Name); inZone {
				if a := contents.followAliases(host)["A"]; host == name || a != nil && a.Name == name {
					return true
				}
			}
		}
	}
	return false
}

// LeadsHere reports whether a name in the zone has an address of the cluster's web servers.
func (z *Zone) LeadsHere(cluster *Defaults, name string) bool {
	sets, _ := z.Compose(cluster) // A zone that cannot be composed leads nowhere.
	return slices.ContainsFunc(contentsOf(z.Name, sets).addresses(name), cluster.isWeb)
}

// CanHold reports whether the zone would serve a new record of a full name: that is no CNAME, and not delegated.
func (z *Zone) CanHold(cluster *Defaults, full string) bool {
	sets, _ := z.Compose(cluster) // The change of the zone reports an error.
	contents := contentsOf(z.Name, sets)
	name := z.Relative(full)
	return name == Apex || !contents.delegated(name) && contents.at[name]["NS"] == nil && contents.at[name]["CNAME"] == nil
}

// addresses returns the addresses that resolvers find for a name in the zone.
func (c *contents) addresses(name string) []string { return addressesIn(c.followAliases(name)) }

package dns

import (
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/sys/lists"
)

// defaults returns all records that the cluster generates for a zone, including those that the administrator's displace.
func (z *Zone) defaults(cluster *Defaults) ([]Set, error) {
	generated, err := z.baseDefaults(cluster)
	if err != nil {
		return nil, err
	}
	return withCopies(generated, z.namesBelowWildcards(cluster, generated)), nil
}

// baseDefaults returns the zone's name servers, the delegations of zones below it, the records of the template unless
// the zone is imported, the addresses of sites in it, and its mail records.
func (z *Zone) baseDefaults(cluster *Defaults) ([]Set, error) {
	list := &sets{}
	list.nameServers(Apex, z.Name, cluster)
	for _, cut := range z.Cuts {
		list.nameServers(cut, cut+"."+z.Name, cluster)
	}
	if z.usesTemplate() {
		template, err := fromTemplate(z.Name, cluster)
		if err != nil {
			return nil, err
		}
		for _, set := range template {
			wasTheSites := z.Kept && isAddress(set.Type) && (set.Name == Apex || set.Name == "www")
			if !wasTheSites && !list.has(set.Key()) && !z.delegates(set.Name) {
				list.add(set)
			}
		}
	}
	for _, host := range z.SiteNames() {
		isUpToTemplate := host == Apex && !z.Imported || list.has(Key{host, "CNAME"}) && !z.displacesCNAME(host)
		if !isUpToTemplate {
			list.addAddresses(host, cluster.Web)
		}
	}
	z.addMail(list, cluster)
	return list.list, nil
}

// displacesCNAME reports whether the administrator has given a name records that cannot stand beside a generated CNAME,
// without saying where it leads instead.
func (z *Zone) displacesCNAME(name string) bool {
	hasRecords := false
	for _, set := range z.Sets {
		if set.Name != name || len(set.Data) == 0 {
			continue
		}
		if set.Type == "CNAME" || isAddress(set.Type) && set.replaces() {
			return false
		}
		hasRecords = true
	}
	return hasRecords
}

// usesTemplate reports whether the zone was created for a site, and not from a zone file.
func (z *Zone) usesTemplate() bool { return !z.Imported || z.Kept }

// delegates reports whether a name lies in a zone beneath this one.
func (z *Zone) delegates(name string) bool {
	return slices.ContainsFunc(z.Cuts, func(cut string) bool { return Within(name, cut) })
}

// sets collects sets in order, and finds them by key.
type sets struct {
	list     []Set
	position map[Key]int
}

func setsOf(list []Set) *sets {
	l := &sets{}
	for _, set := range list {
		l.add(set)
	}
	return l
}

// add appends a set, or replaces the one with its key.
func (l *sets) add(set Set) {
	if present := l.find(set.Key()); present != nil {
		*present = set
		return
	}
	if l.position == nil {
		l.position = map[Key]int{}
	}
	l.position[set.Key()] = len(l.list)
	l.list = append(l.list, set)
}

// find returns the set with a key, or nil. The pointer is valid until the next add.
func (l *sets) find(key Key) *Set {
	i, found := l.position[key]
	if !found {
		return nil
	}
	return &l.list[i]
}

// get returns the set with a key, without Data if there is none.
func (l *sets) get(key Key) Set {
	if set := l.find(key); set != nil {
		return *set
	}
	return Set{Name: key.Name, Type: key.Type, TTL: DefaultTTL}
}

func (l *sets) has(key Key) bool { return l.find(key) != nil }

// hasAddress reports whether a name has A or AAAA records.
func (l *sets) hasAddress(name string) bool {
	return len(l.get(Key{name, "A"}).Data)+len(l.get(Key{name, "AAAA"}).Data) > 0
}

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
		l.add(set)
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
			l.add(set)
		}
	}
}

package dns

import (
	"maps"
	"slices"
	"strings"

	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// A shadowedName lies below a wildcard, but does not match it, because it has records or names below it (RFC 4592 §2.2).
type shadowedName struct {
	name     string
	wildcard string
	copies   []Set // what makes up for it; nil if the wildcard is a CNAME whose addresses are unknown
}

// namesBelowWildcards returns the names that have to keep the addresses of a wildcard, sorted. If the wildcard is a site's
// alias, that is every name below it, as it is for the web server. Otherwise it is only those that iwx brings into
// existence, so that a zone file means what it means elsewhere. base has the zone's other generated sets.
func (z *Zone) namesBelowWildcards(cluster *Defaults, base []Set) (shadowed []shadowedName) {
	if !slices.ContainsFunc(base, isWildcard) && !slices.ContainsFunc(z.Sets, isWildcard) {
		return nil
	}
	served := contentsOf(z.Name, slices.Concat(z.merge(base).list, z.Texts))
	generated := contentsOf(z.Name, slices.Concat(base, z.Texts))
	isSiteName, own := lists.Set(z.Hosts), setsOf(z.Sets)
	for _, name := range served.names() {
		wildcard := served.wildcardAbove(name)
		existsByIwx := generated.at[name] != nil || generated.inner[name]
		switch {
		case wildcard == "", !isSiteName[wildcard] && !existsByIwx:
		case !isHost(name), leadsOn(generated.at[name]), slices.Contains(cluster.Nameservers, z.Absolute(name)):
		case served.at[name]["NS"] != nil, served.delegated(name), served.renamed(name):
		default:
			copies := served.copyWildcard(wildcard, name)
			if copies != nil && !decidesAddresses(own, name) && served.at["*."+name] == nil {
				copies = append(copies, served.copyWildcard(wildcard, "*."+name)...) // Names below it no longer match either.
			}
			shadowed = append(shadowed, shadowedName{name, wildcard, copies})
		}
	}
	return shadowed
}

// withCopies returns the generated sets along with the copies that names below wildcards need.
func withCopies(base []Set, shadowed []shadowedName) []Set {
	all := slices.Clip(base)
	for _, name := range shadowed {
		all = append(all, name.copies...)
	}
	return all
}

func isWildcard(set Set) bool { return set.Name == "*" || strings.HasPrefix(set.Name, "*.") }

// leadsOn reports whether the sets of a name have an address or a CNAME.
func leadsOn(sets map[string]*Set) bool {
	return sets["A"] != nil || sets["AAAA"] != nil || sets["CNAME"] != nil
}

// decidesAddresses reports whether the administrator has given a name an address or a CNAME, or has removed them.
func decidesAddresses(own *sets, name string) bool {
	return slices.ContainsFunc([]string{"A", "AAAA", "CNAME"}, func(kind string) bool {
		set := own.find(Key{name, kind})
		return set != nil && !set.Follows
	})
}

// names returns all names that exist in the zone but its apex, including those that only have others below them.
func (c *contents) names() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(c.at)), maps.Keys(c.inner))
	return slices.DeleteFunc(lists.Unique(names), func(name string) bool { return name == Apex })
}

// wildcardAbove returns the closest wildcard with an address or a CNAME that a name lies below, or "".
func (c *contents) wildcardAbove(name string) string {
	parent := host.Closest(parentName(name), func(parent string) bool { return leadsOn(c.at["*."+parent]) })
	switch {
	case parent != "":
		return "*." + parent
	case leadsOn(c.at["*"]):
		return "*"
	}
	return ""
}

// copyWildcard returns the sets that lead a name to where a wildcard leads. A name with records cannot have a CNAME, so
// it gets the addresses behind that, if they are in the zone.
func (c *contents) copyWildcard(wildcard, name string) (copies []Set) {
	source, kinds := c.at[wildcard], []string{"CNAME"}
	if source["CNAME"] == nil || c.at[name] != nil {
		source, kinds = c.followAliases(wildcard), []string{"A", "AAAA"}
	}
	for _, kind := range kinds {
		if set := source[kind]; set != nil {
			copies = append(copies, Set{Name: name, Type: kind, TTL: set.TTL, Data: set.Data})
		}
	}
	return copies
}

package dns

import (
	"strings"

	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// A Resolver looks names up in composed zones as a resolver would, without asking any name server. It composes each zone
// once, so the zones must not change while it is in use.
type Resolver struct {
	zones   Index
	cluster *Defaults
	views   map[*Zone]*view
}

// NewResolver returns a resolver for some of the cluster's zones. Names in any other zone count as outside.
func NewResolver(zones []Zone, cluster *Defaults) *Resolver {
	return &Resolver{zones: IndexOf(zones), cluster: cluster, views: map[*Zone]*view{}}
}

// A view is a zone as it is served.
type view struct {
	*contents
	served   []Set
	own      *sets
	base     *sets // generated, without the copies of wildcards
	shadowed []shadowedName
	isSite   map[string]bool // by relative name
}

// view returns a zone as it is served, or nil if it cannot be composed.
func (r *Resolver) view(z *Zone) *view {
	if known, found := r.views[z]; found {
		return known
	}
	r.views[z] = nil
	base, err := z.baseDefaults(r.cluster)
	if err != nil {
		return nil
	}
	v := &view{own: setsOf(z.Sets), base: setsOf(base), shadowed: z.namesBelowWildcards(r.cluster, base)}
	v.isSite = lists.Set(z.SiteNames())
	v.served = z.compose(r.cluster, withCopies(base, v.shadowed))
	r.cluster.Managers.follow(z.Name, v.served)
	v.contents = contentsOf(z.Name, v.served)
	r.views[z] = v
	return v
}

// An Answer says where a name leads.
type Answer struct {
	Addresses  []string // IPv4 first
	End        string   // the name at the end of the CNAMEs, which is the name itself without any
	Outside    bool     // other name servers answer for End
	Delegation string   // the name above End that a zone here has delegated to them, if any
	Loops      bool     // the CNAMEs have no end
}

// longestChain is the number of CNAMEs in a row after which resolvers give up.
const longestChain = 16

// Resolve follows a full name through wildcards, CNAMEs, DNAMEs and delegations.
func (r *Resolver) Resolve(name string) Answer {
	for range longestChain {
		z := r.zones.Of(name)
		if z == nil || r.view(z) == nil {
			return Answer{End: name, Outside: true}
		}
		if cut := r.delegation(z, name); cut != "" {
			return Answer{End: name, Outside: true, Delegation: cut}
		}
		view, relative := r.view(z), z.Relative(name)
		if rest, target := view.dname(relative); target != "" {
			name = rest + "." + Target(target)
			continue
		}
		sets := view.find(relative)
		if sets["CNAME"] != nil {
			name = Target(sets["CNAME"].Data[0])
			continue
		}
		return Answer{End: name, Addresses: addressesIn(sets)}
	}
	return Answer{End: name, Loops: true}
}

// delegation returns the delegated name that keeps resolvers from reaching a name in a zone, or "". That may also be in a
// zone above.
func (r *Resolver) delegation(z *Zone, name string) string {
	if above := r.zones.Of(parentName(z.Name)); above != nil {
		if cut := r.delegation(above, parentName(z.Name)); cut != "" {
			return cut
		}
	}
	if name == z.Name || r.view(z) == nil {
		return ""
	}
	view := r.view(z)
	cut := host.Closest(strings.TrimSuffix(name, "."+z.Name), func(part string) bool { return view.at[part]["NS"] != nil })
	if cut == "" {
		return ""
	}
	return z.Absolute(cut)
}

// addressesIn returns the addresses among the sets of a name.
func addressesIn(sets map[string]*Set) (list []string) {
	for _, kind := range []string{"A", "AAAA"} {
		if sets[kind] != nil {
			list = append(list, sets[kind].Data...)
		}
	}
	return list
}

package export

import (
	"cmp"
	"slices"
	"strings"

	"iwx/lib/lb"
	"iwx/lib/sys/lists"
)

// siteName is a name that is hashed as its site's domain, or not at all if Domain is "".
type siteName struct{ Name, Domain string }

// Suffix returns ".example.org" for *.example.org, and "" if the name is not a wildcard.
func (n siteName) Suffix() string {
	if suffix, wild := strings.CutPrefix(n.Name, "*"); wild {
		return suffix
	}
	return ""
}

// siteNames returns the exceptions to the exports' rule, which hashes a name without "www.". That rule keeps the list
// short, and covers sites that are added after the export. Of several matches, the last is the closest.
// With all, it returns every name: nginx ignores case only in the names that it looks up.
func (p *Plan) siteNames(all bool) []siteName {
	if p.Sites == nil {
		return nil
	}
	var wildcards, names []siteName
	for name, domain := range p.Sites.Domains {
		if slices.Contains(p.Sites.Spread, domain) {
			domain = ""
		}
		if n := (siteName{name, domain}); n.Suffix() != "" {
			wildcards = append(wildcards, n)
		} else {
			names = append(names, n)
		}
	}
	names = slices.DeleteFunc(names, func(n siteName) bool {
		return !all && strings.TrimPrefix(n.Name, "www.") == n.Domain &&
			!slices.ContainsFunc(wildcards, func(w siteName) bool { return strings.HasSuffix(n.Name, w.Suffix()) })
	})
	shortestFirst := func(a, b siteName) int { return cmp.Or(len(a.Name)-len(b.Name), cmp.Compare(a.Name, b.Name)) }
	slices.SortFunc(wildcards, shortestFirst)
	slices.SortFunc(names, shortestFirst)
	return append(wildcards, names...)
}

// sharedClients returns the pool that remembers the clients of HTTP and HTTPS, or ""; see lb.Setup.SharedClients.
func (p *Plan) sharedClients(policy *lb.Policy) string {
	setup := lb.Setup{Policies: lists.Map(p.Services, func(r lb.ServiceReport) lb.Policy { return r.Policy })}
	if key := setup.SharedClients(policy); key.IsValid() {
		return virtualService{Policy: setup.Policy(key)}.Upstream()
	}
	return ""
}

// BySite reports whether the site decides on the member.
func (s virtualService) BySite() bool { return s.Scheduler == lb.BySite && !s.OneServer }

// IDs returns a new source of IDs for the members.
func (virtualService) IDs() lb.ServerIDs { return lb.ServerIDs{} }

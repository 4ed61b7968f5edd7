package mail

import (
	"slices"
	"strings"
)

// AliasedDomain returns the domain that a domain alias stands for: "example.org" if "@example.net" leads to
// "@example.org". For any other address it returns "".
func (a *Address) AliasedDomain() string {
	if len(a.To) == 1 && strings.HasPrefix(a.To[0], "@") {
		return a.To[0][1:]
	}
	return ""
}

// Expand returns the addresses as the mail servers get them, sorted by name. Each domain alias is replaced by a plain
// alias for every name of its target that it does not have itself. Postfix has domain aliases too, but with those it
// accepts mail for any name, and bounces it later.
func Expand(addresses []Address) []Address {
	exists, aliases := map[string]bool{}, map[string][]string{}
	for i := range addresses {
		a := &addresses[i]
		if target := a.AliasedDomain(); target != "" {
			aliases[target] = append(aliases[target], Domain(a.Name))
		} else {
			exists[a.Name] = true
		}
	}
	if len(aliases) == 0 {
		return addresses
	}
	var list []Address
	for _, a := range addresses {
		if !exists[a.Name] {
			continue
		}
		list = append(list, a)
		domain := Domain(a.Name)
		local, to := strings.TrimSuffix(a.Name, domain), []string{a.Name}
		if local == "@" { // a catch-all cannot be a target
			to = a.To
		}
		for _, other := range aliases[domain] {
			if !exists[local+other] {
				list = append(list, Address{Name: local + other, To: to})
			}
		}
	}
	slices.SortFunc(list, func(a, b Address) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// LeadsTo reports whether mail for from reaches to, through any aliases and forwards.
func (d *Directory) LeadsTo(from, to string) bool { return d.leadsTo(from, to, map[string]bool{}) }

func (d *Directory) leadsTo(from, to string, seen map[string]bool) bool {
	a := d.Find(from)
	if a == nil || seen[from] {
		return false
	}
	seen[from] = true
	return slices.ContainsFunc(a.Targets(), func(next string) bool { return next == to || d.leadsTo(next, to, seen) })
}

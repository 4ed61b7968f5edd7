package dns

import (
	"fmt"

	"iwx/lib/sys/host"
)

// reviewHidden finds the administrator's records that no resolver asks for, because a delegation covers their name.
func (r *Resolver) reviewHidden(z *Zone) (found []Finding) {
	view := r.view(z)
	isServer := map[string]bool{}
	for _, set := range view.served {
		for _, data := range set.Data {
			if set.Type == "NS" {
				isServer[Target(data)] = true
			}
		}
	}
	for _, set := range z.Sets {
		if set.Name == Apex || len(set.Data) == 0 {
			continue
		}
		belongsToDelegation := set.Type == "NS" || set.Type == "DS"
		cut := host.Closest(set.Name, func(name string) bool {
			return view.at[name]["NS"] != nil && !(name == set.Name && belongsToDelegation)
		})
		name := z.Absolute(set.Name)
		isGlueOrSite := isAddress(set.Type) && (isServer[name] || view.isSite[set.Name]) // reviewNames reports a site.
		if cut == "" || isGlueOrSite {
			continue
		}
		detail := fmt.Sprintf("%s %s is not served, because %s is delegated", name, set.Type, z.Absolute(cut))
		hint := fmt.Sprintf("add it to the zone %s instead, and delete it here: iwx-dns delete %s %s %s",
			z.Absolute(cut), z.Name, quoteName(set.Name), set.Type)
		found = append(found, Finding{Hidden, name, detail, hint})
	}
	return found
}

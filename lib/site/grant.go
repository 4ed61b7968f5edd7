package site

import (
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// MaxMailGrants limits the domains of others that an account may send as.
const MaxMailGrants = 1000

// ParseMailGrants returns the domains that an account may send as in the form that the cluster stores: sorted, and each
// once. There is no wildcard, since that would include the domains of future customers.
func ParseMailGrants(names []string) ([]string, error) {
	var domains []string
	for _, name := range names {
		domain, err := ParseDomain(name)
		if err != nil {
			return nil, err
		}
		domains = append(domains, domain)
	}
	domains = lists.Unique(domains)
	if len(domains) > MaxMailGrants {
		return nil, fault.New(fault.Usage, "too many mail grants: %d; the limit is %d", len(domains), MaxMailGrants)
	}
	return domains, nil
}

package zonestate

import (
	"context"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// Review returns the findings for the zones of some domains, or with none for all zones.
func Review(ctx context.Context, server *local.Server, c *desired.Cluster, defaults *dns.Defaults, domains ...string) ([]dns.Finding, error) {
	return review(ctx, server, c, defaults, domains, false)
}

// review is Review. With beneath, it includes the zones below the domains.
func review(ctx context.Context, server *local.Server, c *desired.Cluster, defaults *dns.Defaults, domains []string, beneath bool) ([]dns.Finding, error) {
	if len(domains) == 0 {
		custom, err := server.Store.CustomDomains(ctx)
		if err != nil || len(custom) == 0 {
			return nil, err
		}
		domains = custom
	}
	zones, err := withTargets(ctx, server, domains)
	if err != nil {
		return nil, err
	}
	remembered, err := server.Store.ClusterAddresses(ctx)
	if err != nil {
		return nil, err
	}
	present := presentAddresses(c, defaults)
	values := *defaults
	values.VIPs = c.Public(c.Balancing.Addrs()...)
	values.GivenUp = lists.Filter(remembered, func(address netip.Addr) bool { return !slices.Contains(present, address) })
	if slices.ContainsFunc(zones, func(z dns.Zone) bool { return z.HasCAA() }) {
		if values.Authority, err = authority(ctx, server); err != nil {
			return nil, err
		}
	}

	index, isWanted := dns.IndexOf(zones), map[string]bool{}
	for _, domain := range domains {
		if zone := index.Of(domain); zone != nil {
			isWanted[zone.Name] = true
		}
	}
	isAsked := lists.Set(lists.Map(domains, topOf))
	resolver := dns.NewResolver(zones, &values)
	var found []dns.Finding
	for i := range zones {
		if isWanted[zones[i].Name] || beneath && isAsked[topOf(zones[i].Name)] {
			found = append(found, resolver.Review(&zones[i])...)
		}
	}
	return found, nil
}

// authority returns the certificate authority, with the names of the sites that get certificates from it.
func authority(ctx context.Context, server *local.Server) (dns.Authority, error) {
	directory, err := url.Parse(server.Config.ACME.Directory)
	if err != nil {
		return dns.Authority{}, err
	}
	sites, err := server.Store.SecureSites(ctx)
	if err != nil {
		return dns.Authority{}, err
	}
	result := dns.Authority{Host: strings.ToLower(directory.Hostname())}
	for i := range sites {
		if sites[i].Challenges != "" && !sites[i].Deleted {
			result.Names = append(result.Names, sites[i].Names()...)
		}
	}
	return result, nil
}

// withTargets reads the zones around some domains, and those that the administrator's records in them lead to.
func withTargets(ctx context.Context, server *local.Server, domains []string) ([]dns.Zone, error) {
	tops := lists.Unique(lists.Map(domains, topOf))
	for {
		names, edited, err := Related(ctx, server.Store, tops)
		if err != nil {
			return nil, err
		}
		all := lists.Unique(append(targetsOf(edited), tops...))
		if len(all) == len(tops) {
			return Of(ctx, server, names, edited)
		}
		tops = all
	}
}

// targetsOf returns the top domains of the hosts that the administrator's records in some zones name.
func targetsOf(zones []dns.Zone) (tops []string) {
	for _, zone := range zones {
		for _, set := range zone.Sets {
			if !slices.Contains([]string{"CNAME", "DNAME", "MX", "NS"}, set.Type) {
				continue
			}
			for _, data := range set.Data {
				tops = append(tops, topOf(dns.Target(data)))
			}
		}
	}
	return tops
}

// topOf returns the last two labels of a name. Zones that share them may lie in one another.
func topOf(name string) string {
	labels := strings.Split(name, ".")
	return strings.Join(labels[max(0, len(labels)-2):], ".")
}

// withDependents returns some domains and the stored zones whose records lead to them, directly or not. It returns nil,
// which stands for all zones, if they are so many that looking for each takes longer than reviewing all.
func withDependents(ctx context.Context, store *state.Store, domains []string) ([]string, error) {
	const most = 20
	tops := lists.Unique(lists.Map(domains, topOf))
	for i := 0; i < len(tops); i++ {
		if len(tops) > most {
			return nil, nil
		}
		zones, err := store.ZonesMentioning(ctx, tops[i])
		if err != nil || len(zones) > most {
			return nil, err
		}
		tops = lists.AppendNew(tops, lists.Map(zones, topOf)...)
	}
	return tops, nil
}

// presentAddresses returns all addresses that the cluster has, both behind any NAT and in front of it.
func presentAddresses(c *desired.Cluster, defaults *dns.Defaults) []netip.Addr {
	own := append(c.Balancing.Addrs(), c.Identity.Manager.Addr())
	for _, server := range c.Servers() {
		own = append(own, server.Addrs...)
	}
	own = lists.Filter(own, netip.Addr.IsValid)
	all := slices.Concat(own, c.Public(own...), defaults.Web, defaults.Mail)
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

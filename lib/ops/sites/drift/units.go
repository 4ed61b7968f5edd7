package drift

import (
	"context"
	"errors"
	"time"

	"iwx/lib/condition"
	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// unitDifferences returns how the virtual host and the unit of a site differ from its spec; entries may be empty.
// shared says that it still has a pool in the shared PHP-FPM, which is right until its template is applied again.
func unitDifferences(units unit.Units, web *vhost.Server, spec *site.Spec, shared bool) []string {
	switch {
	case web == nil && spec.VHost != "":
		return nil // the missing web server is reported
	case web == nil:
		return []string{units.Difference(spec)}
	case !shared:
		return []string{web.Difference(spec.Domain, units.VHost(web, &spec.Site, spec.VHost)), units.Difference(spec)}
	case phpfpm.WantsOwnMaster(spec.Pool):
		return []string{"its PHP still runs in the shared PHP-FPM"}
	}
	return []string{web.Difference(spec.Domain, web.ThroughMount(spec.VHost, spec.Dir))}
}

// unreachableTargets returns a warning for each site whose proxy target accepts no connection on this server.
func unreachableTargets(ctx context.Context, root string, specs []site.Spec) (list []condition.Condition) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	results := panics.Each(len(specs), len(specs), func(i int) error {
		network, address := specs[i].ProxyAddress(root)
		if address == "" || specs[i].Suspended {
			return nil
		}
		return errors.Unwrap(sockets.TryDial(ctx, network, address, 0))
	})
	for i, err := range results {
		if err != nil {
			list = append(list, failingSite(specs[i].Domain, "its application at "+specs[i].Proxy+" cannot be reached: "+err.Error()))
		}
	}
	return list
}

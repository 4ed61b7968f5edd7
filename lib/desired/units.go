package desired

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/lists"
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

// RescueSharedPools runs the sites whose shared PHP-FPM was removed, as by an upgrade of the distribution, in masters
// of their own with the next newer version. A link leads there from the socket that their virtual hosts name.
// It returns the number of sites that it has moved.
func RescueSharedPools(ctx context.Context, server *local.Server) (moved int, err error) {
	stranded, gone := map[string]bool{}, map[*phpfpm.Server]bool{}
	for domain, fpm := range phpfpm.SharedPools(server.Root) {
		if _, known := gone[fpm]; !known {
			gone[fpm] = !fpm.IsInstalled()
		}
		if gone[fpm] {
			stranded[domain] = true
		}
	}
	if len(stranded) == 0 {
		return 0, nil
	}
	lock, err := daemon.WaitLock(ctx, server.SiteLock, lockWait, "changing sites")
	if err != nil {
		return 0, err
	}
	defer lock.Close()
	here, err := server.Store.SitesHere(ctx)
	if err != nil {
		return 0, err
	}
	installed := phpfpm.Installed(server.Root)
	for i := range here {
		spec := &here[i].Spec
		link, socket := filepath.Join("/", server.Root, spec.PHPSocket()), server.SiteSocket(spec.PHPService())
		if to, _ := os.Readlink(link); !stranded[spec.Domain] || to == socket || spec.PHP == "" || !unit.Needed(spec) || phpfpm.CheckInstalled(installed, spec) != nil {
			continue
		}
		web, err := vhost.Named(server.Root, here[i].WebServer)
		if err == nil {
			_, err = unit.On(server.Root, web).Put(ctx, []site.Spec{*spec})
		}
		if err == nil {
			err = errors.Join(os.MkdirAll(filepath.Dir(link), 0o755), atomicfile.Remove(link), os.Symlink(socket, link))
		}
		if err != nil {
			return moved, err
		}
		moved++
	}
	return moved, nil
}

// RefreshUnits rewrites the units that the previous release has written, and returns their number. See unit.Site.Outdated.
func RefreshUnits(ctx context.Context, server *local.Server) (refreshed int, err error) {
	units := unit.On(server.Root, nil)
	outdated := lists.Set(lists.Filter(units.Domains(), func(domain string) bool { s, _ := units.Read(domain); return s.Outdated() }))
	if len(outdated) == 0 {
		return 0, nil
	}
	lock, err := daemon.WaitLock(ctx, server.SiteLock, lockWait, "changing sites")
	if err != nil {
		return 0, err
	}
	defer lock.Close()
	here, err := server.Store.SitesHere(ctx)
	here = lists.Filter(here, func(s state.SiteHere) bool { return outdated[s.Domain] })
	for name, sites := range lists.Group(here, func(s state.SiteHere) string { return s.WebServer }) {
		web, failed := vhost.Named(server.Root, name)
		if failed == nil {
			_, failed = unit.On(server.Root, web).Put(ctx, state.Specs(sites))
		}
		err = errors.Join(err, failed)
	}
	return len(here), err
}

// unreachableTargets returns a fault for each site whose proxy target accepts no connection on this server.
func unreachableTargets(ctx context.Context, root string, specs []site.Spec) (list []site.Drift) {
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
			list = append(list, site.Drift{Domain: specs[i].Domain, Description: "its application at " + specs[i].Proxy + " cannot be reached: " + err.Error()})
		}
	}
	return list
}

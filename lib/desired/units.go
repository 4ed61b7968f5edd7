package desired

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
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

package conversions

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/sftp"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/systemd"
)

// rescueSharedPools runs the sites whose shared PHP-FPM was removed, as by an upgrade of the distribution, in masters
// of their own with the next newer version. A link leads there from the socket that their virtual hosts name.
// It returns the number of sites that it has moved.
func rescueSharedPools(ctx context.Context, server *local.Server) (moved int, err error) {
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
	lock, err := daemon.WaitLock(ctx, server.SiteLock, desired.LockWait, "changing sites")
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

// confineUsers replaces the settings of sshd from a release that trusted the keys in users' homes. It returns the
// number of sites.
func confineUsers(ctx context.Context, server *local.Server) (int, error) {
	if !sftp.Outdated(server.Root) {
		return 0, nil
	}
	names, err := server.Store.NamesHere(ctx)
	if err != nil || len(names) == 0 {
		return 0, err
	}
	lock, err := daemon.WaitLock(ctx, server.SiteLock, desired.LockWait, "changing sites")
	if err != nil {
		return 0, err
	}
	defer lock.Close()
	here, err := server.Store.SitesHere(ctx)
	if err != nil {
		return 0, err
	}
	specs := state.Specs(here)
	warning, err := sftp.Put(ctx, server.Root, specs)
	if err != nil {
		return 0, err
	}
	if warning != "" {
		return 0, errors.New(warning)
	}
	// A connection of a user without a login or a shell is a tunnel. One with a shell may be running this upgrade.
	tunnels := lists.Filter(specs, func(s site.Spec) bool { return s.Keys == nil && !s.HasShell() })
	return len(specs), sftp.EndSessions(ctx, server.Root, tunnels)
}

// refreshUnits rewrites the units that the previous release has written, and returns their number. See unit.Site.Outdated.
func refreshUnits(ctx context.Context, server *local.Server) (refreshed int, err error) {
	units := unit.On(server.Root, nil)
	outdated := lists.Set(lists.Filter(units.Domains(), func(domain string) bool { s, _ := units.Read(domain); return s.Outdated() }))
	if len(outdated) == 0 {
		return 0, nil
	}
	lock, err := daemon.WaitLock(ctx, server.SiteLock, desired.LockWait, "changing sites")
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
	if err == nil && len(here) > 0 && units.HasSystemd() { // An upgrade leaves the old page cache running.
		err = systemd.Do(ctx, "try-restart", unit.CacheUnit)
	}
	return len(here), err
}

// refreshMountUnits rewrites the mount units of the machine itself. It does not count them.
func refreshMountUnits(ctx context.Context, server *local.Server) (int, error) {
	if server.Sandboxed() {
		return 0, nil
	}
	return 0, vhost.UpgradeMountUnits(ctx)
}

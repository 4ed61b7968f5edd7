package feature

import (
	"fmt"
	"slices"

	"iwx/lib/local"
	"iwx/lib/ops/caches"
	"iwx/lib/ops/setup/installer"
	"iwx/lib/sys/packages"
	"iwx/lib/sys/systemd"
)

// This file adds the manager's Redis, Valkey and Memcached to the feature localhost; see package caches.

// withCaches returns the manager as it is once its caches are forwarded. A recorded cache stays even if it is not running
// now, unless the same program or port has been found in another one.
func withCaches(s *local.Server) *local.Server {
	if s.Sandboxed() { // The caches would be those of the machine.
		return s
	}
	list := caches.Find()
	for _, recorded := range caches.Parse(s.Config.Database.LocalhostCaches...) {
		replaces := func(found caches.Cache) bool { return found.Name == recorded.Name || found.Port == recorded.Port }
		if !slices.ContainsFunc(list, replaces) {
			list = append(list, recorded)
		}
	}
	changed := *s
	changed.Config.Database.LocalhostCaches = nil
	for _, cache := range list {
		changed.Config.Database.LocalhostCaches = append(changed.Config.Database.LocalhostCaches, cache.String())
	}
	return &changed
}

// cacheNames returns the programs that the standby needs for the manager's caches.
func cacheNames(s *local.Server) (names []string) {
	for _, cache := range caches.Parse(s.Config.Database.LocalhostCaches...) {
		names = append(names, cache.Name)
	}
	return names
}

// planCaches returns the lines of Plan for the caches.
func (e *Enabling) planCaches() (lines []string) {
	for _, cache := range caches.Parse(e.caches...) {
		lines = append(lines, fmt.Sprintf("forward localhost:%d on the nodes to the manager's %s", cache.Port, cache.Title))
	}
	return lines
}

// cachePrograms returns the caches as programs of Installer.
func cachePrograms() (list []program) {
	for _, cache := range caches.Programs() {
		steps := func(i *Installer) []installer.Step { return []installer.Step{i.cacheStep(cache)} }
		list = append(list, program{name: cache.Name, steps: steps})
	}
	return list
}

// cacheStep installs a cache for the standby, where it must not run before a takeover. It leaves an installed one alone.
func (i *Installer) cacheStep(cache caches.Program) installer.Step {
	return installer.Step{
		Needed: func() (string, error) {
			if cache.IsInstalled() {
				return "", nil
			}
			return "install " + cache.Package + ", and leave it stopped", nil
		},
		Do: func() error {
			manager := packages.Manager{Family: i.family, Root: i.paths.Root}
			if err := manager.Install(i.ctx, cache.Package); err != nil {
				return err
			}
			return systemd.DisableNow(i.ctx, cache.Unit())
		},
	}
}

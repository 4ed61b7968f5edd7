// Package ownphp puts the manager's own PHP-FPM and Apache behind the filter of package locks, so that the file locks of
// applications that are not sites hold between servers too.
//
// A process gets the filter only as it starts. So each unit has a drop-in that starts its command through Exec, which
// records the outcome. The daemon keeps the drop-ins up to date and reports units that run without the filter, but it
// restarts nothing. Only setup, a takeover, reset and the removal of the package do that.
package ownphp

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/converge/storage"
	"iwx/lib/site/phpinstall"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

const lockService = "iwx-locks.service"

// Needed reports whether a manager with these settings exports a share for the administrator's own applications, which
// is any but the default one.
func Needed(config *conf.Config) bool {
	if config.Storage.Server != "" {
		return false // The manager mounts the shares like a node.
	}
	for _, share := range config.Storage.Paths() {
		if share != storage.DefaultShare {
			return true
		}
	}
	return false
}

// Unit is the distribution's service for Apache, or for one version of PHP-FPM.
type Unit struct {
	Name string // without the suffix: "php8.4-fpm"

	root       string
	apachePID  string // the path of Apache's PID file, or "" for PHP-FPM
	testConfig func(context.Context) error
}

func (u Unit) service() string { return u.Name + ".service" }

// installed returns the units whose programs are installed below root.
func installed(root string) (units []Unit) {
	for _, php := range phpinstall.Find(root) {
		test := func(ctx context.Context) error {
			_, err := command.Combined(ctx, php.Program(), "--test")
			return err
		}
		units = append(units, Unit{Name: php.Service(), root: root, testConfig: test})
	}
	for _, web := range host.FamilyOf(root).Web {
		if web.Syntax != "apache" {
			continue
		}
		apache, err := vhost.Named(root, web.Name)
		if err != nil {
			continue
		}
		pidFile := filepath.Join("/", root, web.PID)
		units = append(units, Unit{Name: web.Name, root: root, apachePID: pidFile, testConfig: apache.TestConfig})
	}
	return units
}

// runsScripts reports whether the unit's own processes run applications. An Apache that passes them to PHP-FPM does not.
func (u Unit) runsScripts() bool {
	if u.apachePID == "" {
		return true
	}
	pid, err := os.ReadFile(u.apachePID)
	if err != nil {
		return true
	}
	libraries, err := os.ReadFile(filepath.Join("/", u.root, "proc", strings.TrimSpace(string(pid)), "maps"))
	if err != nil {
		return true
	}
	for _, module := range []string{"/libphp", "/mod_fcgid", "/mod_cgi"} {
		if strings.Contains(string(libraries), module) {
			return true
		}
	}
	return false
}

// lacksFilter reports whether the unit is running applications whose locks the nodes do not see.
func (u Unit) lacksFilter() bool {
	state := u.state()
	return state != stopped && state != filtered && u.runsScripts()
}

// Outdated returns the names of the units that Enable would restart.
func Outdated(root string) (names []string) {
	for _, unit := range installed(root) {
		if unit.needsRestart() {
			names = append(names, unit.Name)
		}
	}
	return names
}

func (u Unit) needsRestart() bool {
	if !u.lacksFilter() {
		return false
	}
	_, err := u.startCommand()
	return err == nil
}

// Enable writes the drop-ins, and restarts the units that run without the filter. It continues after an error, and
// repeating it is safe.
func Enable(ctx context.Context, root, libexec string) error {
	units := installed(root)
	if _, err := writeDropIns(units, libexec); err != nil {
		return err
	}
	if err := systemd.Do(ctx, "daemon-reload"); err != nil {
		return err
	}
	var failures []error
	for _, unit := range units {
		if unit.needsRestart() {
			failures = append(failures, unit.restart(ctx))
		}
	}
	return errors.Join(failures...)
}

// restart restarts a running unit, unless its configuration has an error that would keep it from starting again.
func (u Unit) restart(ctx context.Context) error {
	if err := u.testConfig(ctx); err != nil {
		return fmt.Errorf("cannot restart %s with an invalid configuration: %w", u.Name, err)
	}
	return systemd.Do(ctx, "try-restart", u.service())
}

// Filtered returns the names of the units that Disable would restart.
func Filtered(root string) (names []string) {
	for _, unit := range installed(root) {
		if unit.hasFilter() {
			names = append(names, unit.Name)
		}
	}
	return names
}

func (u Unit) hasFilter() bool {
	state := u.state()
	return state == filtered || state == orphaned
}

// Disable removes the drop-ins, restarts the units that have the filter, and then stops the service for locks unless
// something else uses it. It describes the units that it could not restart. Stop the daemon first, which would write the
// drop-ins again. Repeating it completes an interrupted run.
func Disable(ctx context.Context, root string) (left []string, err error) {
	records := filepath.Join("/", root, recordDir)
	removed, err := removeDropIns(root)
	if err != nil {
		return nil, err
	}
	if !removed && atomicfile.IsMissing(records) {
		return nil, nil
	}
	if err := systemd.Do(ctx, "daemon-reload"); err != nil {
		return nil, err
	}
	for _, unit := range installed(root) {
		if !unit.hasFilter() {
			continue
		}
		if err := unit.restart(ctx); err != nil {
			left = append(left, fmt.Sprintf("%s behind the filter of %s: %s", unit.Name, lockService, fault.Message(err)))
		}
	}
	if left != nil {
		return left, ctx.Err()
	}
	if err := stopUnusedService(ctx); err != nil {
		return nil, err
	}
	return nil, os.RemoveAll(records)
}

// stopUnusedService stops the service for locks if it has no filters. systemd keeps a copy of each.
func stopUnusedService(ctx context.Context) error {
	filters, err := systemd.Show(ctx, lockService, "NFileDescriptorStore")
	if err != nil || filters != "0" {
		return err
	}
	return systemd.Do(ctx, "stop", lockService)
}

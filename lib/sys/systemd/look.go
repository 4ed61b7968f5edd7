package systemd

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/coreos/go-systemd/v22/dbus"

	"iwx/lib/sys/fault"
)

// Unit is the state of a unit at one moment, in the words of systemctl(1).
type Unit struct {
	Name     string // with its suffix
	Load     string // "loaded", "not-found", "masked"
	Active   string // "active", "inactive", "failed", "activating"
	Sub      string // "running", "auto-restart"
	Queued   bool   // a job is about to start or stop it, or is doing so
	Restarts uint32 // automatic ones, since it was last started by hand
}

// Runs reports whether the unit has started and not begun to stop.
func (u Unit) Runs() bool {
	return u.Active == "active" || u.Active == "reloading" || u.Active == "refreshing"
}

// Stopped reports whether the unit has ended cleanly or was never started, and nothing is about to start it.
func (u Unit) Stopped() bool { return u.Active == "inactive" && !u.Queued && !u.awaitsRestart() }

// GaveUp reports whether the unit has failed, and systemd will not restart it.
func (u Unit) GaveUp() bool { return u.Active == "failed" && !u.Queued && !u.awaitsRestart() }

func (u Unit) awaitsRestart() bool { return strings.Contains(u.Sub, "auto-restart") }

// changing reports whether the unit is being started or stopped.
func (u Unit) changing() bool { return !u.Runs() && !u.Stopped() && !u.GaveUp() && !u.awaitsRestart() }

// Snapshot is the state of systemd and some of its units.
type Snapshot struct {
	Booting, ShuttingDown bool
	Units                 map[string]Unit // by the name that was asked for
}

// Look returns the state of the named units, without starting a program. It does not keep its connection, because
// systemd would send it the signals of all units.
func Look(ctx context.Context, names ...string) (*Snapshot, error) {
	ctx, cancel := fault.WithTimeout(ctx, callLimit, "waiting for systemd")
	defer cancel()
	snapshot, err := look(ctx, names)
	return snapshot, fault.Wrap(fault.ExplainTimeout(ctx, err), "state of %s", strings.Join(names, ", "))
}

func look(ctx context.Context, names []string) (*Snapshot, error) {
	bus, err := connect(ctx)
	if err != nil {
		return nil, err
	}
	defer bus.Close()
	system, err := bus.SystemStateContext(ctx)
	if err != nil {
		return nil, err
	}
	state := system.Value.Value()
	snapshot := &Snapshot{
		Booting:      state == "initializing" || state == "starting",
		ShuttingDown: state == "stopping",
		Units:        map[string]Unit{},
	}
	list, err := bus.ListUnitsByNamesContext(ctx, names)
	if err != nil {
		return nil, err
	}
	if len(list) != len(names) {
		return nil, fault.New(fault.Failed, "systemd has answered for %d of %d units", len(list), len(names))
	}
	for i, status := range list { // An alias comes back under the unit's main name.
		unit := Unit{Name: names[i], Load: status.LoadState, Active: status.ActiveState, Sub: status.SubState, Queued: status.JobId != 0}
		if unit.Load == "loaded" && strings.HasSuffix(unit.Name, ".service") {
			restarts, err := bus.GetUnitTypePropertyContext(ctx, status.Name, "Service", "NRestarts")
			if err != nil {
				return nil, err
			}
			unit.Restarts, _ = restarts.Value.Value().(uint32)
		}
		snapshot.Units[unit.Name] = unit
	}
	return snapshot, nil
}

// connect opens a connection that lasts until ctx ends. Root speaks to systemd directly, as systemctl(1) does, and does
// not depend on the message bus.
func connect(ctx context.Context) (*dbus.Conn, error) {
	bus, err := dbus.NewSystemdConnectionContext(ctx)
	if err != nil {
		return dbus.NewWithContext(ctx)
	}
	return bus, nil
}

// activeStates returns the ActiveState of each unit, without starting a program. A name without a type is a service's.
func activeStates(ctx context.Context, units []string) (states []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	bus, err := connect(ctx)
	if err != nil {
		return nil, err
	}
	defer bus.Close()
	var names []string
	for _, name := range units {
		if !strings.Contains(name, ".") {
			name += ".service"
		}
		names = append(names, name)
	}
	list, err := bus.ListUnitsByNamesContext(ctx, names)
	for _, status := range list {
		states = append(states, status.ActiveState)
	}
	return states, err
}

// IsWanted reports whether another unit starts this one, because it is enabled or a generator says so. It only reads
// the links below root.
func IsWanted(root, unit string) bool {
	for _, dir := range []string{"etc/systemd/system", "run/systemd/generator"} {
		links, _ := filepath.Glob(filepath.Join("/", root, dir, "*.wants", unit)) // The pattern is valid.
		if links != nil {
			return true
		}
	}
	return false
}

// Package walmode runs the sites that have an SQLite database in WAL mode only on the manager. That mode needs shared
// memory, and so loses writes between servers (sqlite.org/wal.html).
//
// The manager's Watcher finds such databases, and records that in site.Account.ManagerOnly. The unit is the account, since
// all its sites and jobs can open the same file. A node then starts none of the account's programs: its Forwarder passes
// the web server's connections through the node's tunnel, and Connect joins them to the programs on the manager. Cron jobs
// and workers follow host.Paths.ManagerLease instead of the usual lease.
//
// For the administrator's own applications, the Watcher only sets a condition.
package walmode

import (
	"context"
	"fmt"
	"time"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// RunHere lets this server start the services of the sites that run only on the manager.
func RunHere(paths host.Paths) error { return atomicfile.Remove(paths.NodeMark) }

// RunElsewhere has this server stop all programs of those sites, and start none, even after a boot.
func RunElsewhere(paths host.Paths) error {
	if err := atomicfile.Remove(paths.ManagerLease); err != nil {
		return err
	}
	if atomicfile.Exists(paths.NodeMark) {
		return nil
	}
	return atomicfile.Write(paths.NodeMark, nil, 0o600)
}

// A switchover waits this long for programs to exit, so that its last copy has all their writes. Visitors are still being
// served while the workers finish their jobs, but not while the services stop.
const (
	workersLimit  = 30 * time.Second
	servicesLimit = 5 * time.Second
)

// StopWorkers ends the lease of a manager that is handing over, and waits for the workers that have depended on it.
func StopWorkers(ctx context.Context, server *local.Server) error {
	stop := func() error { return atomicfile.Remove(server.ManagerLease) }
	return awaitExits(ctx, server, workersLimit, stop, func(program site.Program) bool { return !program.Web })
}

// StopServices calls RunElsewhere on a manager that is handing over, and waits for the web applications that this stops.
func StopServices(ctx context.Context, server *local.Server) error {
	stop := func() error { return RunElsewhere(server.Paths) }
	return awaitExits(ctx, server, servicesLimit, stop, func(program site.Program) bool { return program.Web })
}

// awaitExits repeats stop until none of the selected programs of the manager's sites runs here.
func awaitExits(ctx context.Context, server *local.Server, limit time.Duration, stop func() error, selected func(site.Program) bool) error {
	rows, err := server.Store.ManagerOnlySites(ctx)
	if err != nil || len(rows) == 0 {
		return err
	}
	units := unit.On(server.Root, nil)
	return wait.Retry(ctx, limit, wait.Every(50*time.Millisecond), func(context.Context) error {
		if err := stop(); err != nil {
			return err
		}
		for _, s := range state.PresentSites(rows) {
			if err := checkExited(units, s, selected); err != nil {
				return err
			}
		}
		return nil
	})
}

func checkExited(units unit.Units, s *site.Site, selected func(site.Program) bool) error {
	isRunning := map[string]bool{}
	for _, program := range units.ProgramStates(s.Domain) {
		isRunning[program.Name] = isRunning[program.Name] || program.Running
	}
	for _, program := range s.Programs {
		if selected(program) && isRunning[program.Name] {
			return fmt.Errorf("the %s of site %s is still running", program.String(), s.Domain)
		}
	}
	return nil
}

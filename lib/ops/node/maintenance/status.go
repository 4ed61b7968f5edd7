package maintenance

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/database/replication"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/packages"
	"iwx/lib/sys/wait"
)

// findings are what a Watcher has found. A status only reads them from a file, because the search can block.
type findings struct {
	Replaced  string `json:"replaced"`  // the services that run replaced code
	Automatic string `json:"automatic"` // what upgrades MariaDB unattended
}

func findingsFile(paths host.Paths) string { return filepath.Join(paths.Run, "packages.json") }

func readFindings(paths host.Paths) (f findings) {
	_ = atomicfile.ReadJSON(findingsFile(paths), &f) // There are none before the first check.
	return f
}

// Watcher keeps the findings of a server up to date.
type Watcher struct {
	Paths host.Paths

	calls    wait.Calls
	stamp    string
	age      func() time.Duration
	replaced []packages.Service
}

// Check searches all processes after a package or one of the known services has changed, and otherwise once an hour.
func (w *Watcher) Check(ctx context.Context) error {
	_, err := w.calls.Do(ctx, "check", time.Time{}, time.Second, w.check)
	return err
}

func (w *Watcher) check(ctx context.Context) (err error) {
	m := packages.Manager{Family: host.FamilyOf(w.Paths.Root), Root: w.Paths.Root}
	stamp, restarted := m.Stamp(), func(s packages.Service) bool { return !m.RunsReplaced(s.PID) }
	if w.age != nil && w.age() < time.Hour && stamp == w.stamp && !slices.ContainsFunc(w.replaced, restarted) {
		return nil
	}
	replaced, err := m.Replaced(ctx)
	if err != nil {
		return err
	}
	if f := (findings{names(replaced), m.Automatic(ctx, "mariadb-server")}); f != readFindings(w.Paths) {
		if err := atomicfile.WriteJSON(findingsFile(w.Paths), f); err != nil {
			return err
		}
	}
	w.stamp, w.age, w.replaced = stamp, wait.Stopwatch(), replaced
	return nil
}

func names(services []packages.Service) string {
	return human.JoinAtMost(lists.Map(services, packages.Service.Name), 5)
}

// Report returns a node's part of its status.
func Report(paths host.Paths) *cluster.RebootStatus {
	s := &cluster.RebootStatus{Boot: host.BootID(), Needed: needed(paths.Root), Replaced: readFindings(paths).Replaced}
	s.Stopping = readGuard(paths).Stopping
	if p := Read(paths); p != nil && p.Successor != "" {
		s.Promoting, s.Failed = p.Error == "", p.Error
	}
	return s
}

const bootID = "/proc/sys/kernel/random/boot_id"

// needed reports whether a package has asked for a reboot, or a kernel has been installed since the last one.
func needed(root string) bool {
	var uptime unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime)
	kernels, _ := filepath.Glob(filepath.Join("/", root, "boot/vmlinuz-*"))
	return atomicfile.Exists(filepath.Join("/", root, "run/reboot-required")) || slices.ContainsFunc(kernels, func(name string) bool {
		var stat unix.Stat_t
		return unix.Lstat(name, &stat) == nil && wait.FileAge(time.Unix(stat.Ctim.Unix())) < time.Duration(uptime.Nano())
	})
}

// statuses returns the report of each server by its name. That of a node that has not reported is nil.
func statuses(s *local.Server, nodes []nodestatus.Row) map[string]*cluster.RebootStatus {
	all := map[string]*cluster.RebootStatus{s.Identity.Name: Report(s.Paths)}
	for i := range nodes {
		all[nodes[i].Name] = nodes[i].Status.Reboot
	}
	return all
}

func needsReboot(s *cluster.RebootStatus) bool { return s != nil && (s.Needed || s.Replaced != "") }

// Conditions describes the manager's plan, or else what the servers need after their upgrades. It also notes automatic
// upgrades that would stop the sites' database.
func Conditions(ctx context.Context, s *local.Server, nodes []nodestatus.Row) (list []condition.Condition) {
	note := func(kind, state, detail string) {
		list = append(list, condition.Condition{Kind: kind, State: state, Detail: detail, Advice: true})
	}
	if by := readFindings(s.Paths).Automatic; by != "" && s.Config.Database.Server != "" {
		if here, _ := replication.OnManager(ctx, s); here || s.Config.Database.Login == "" { // Only a local server needs no login.
			note(condition.KindUpgrade, "automatic", by+" would restart the manager's database while sites use it; see PATCH DAY in iwx-install(7)")
		}
	}
	switch p := Read(s.Paths); {
	case p.Current() != "":
		note(p.verb(), "running", p.Step)
		return list
	case p != nil && p.Error != "" && !p.Cancelled:
		return append(list, condition.Condition{Kind: p.verb(), State: "stopped", Severity: condition.Warning, Detail: p.Error, Hint: p.Hint})
	}
	all := statuses(s, nodes)
	servers := lists.Filter(slices.Sorted(maps.Keys(all)), func(name string) bool { return all[name] != nil })
	if waiting := lists.Filter(servers, func(name string) bool { return all[name].Needed }); waiting != nil {
		note(condition.KindReboot, "needed", human.JoinAtMost(waiting, 4)+"; iwx-node reboot --all --if-needed")
	}
	if stale := lists.Filter(servers, func(name string) bool { return all[name].Replaced != "" }); stale != nil {
		each := lists.Map(stale, func(name string) string { return name + " (" + all[name].Replaced + ")" })
		note(condition.KindUpgrade, "services run replaced code", human.JoinAtMost(each, 3)+"; iwx-node upgrade --all")
	}
	return list
}

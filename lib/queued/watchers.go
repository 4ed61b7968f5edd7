package queued

import (
	"context"
	"net/netip"
	"time"

	"iwx/lib/condition/board"
	"iwx/lib/ops/mail/mailnode"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/ops/services"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/ops/sites/upkeep"
	"iwx/lib/ops/status"
	"iwx/lib/ops/users"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/site/ownphp"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

// This file lists the watchers that set the conditions on a server's board. From there they reach the status of that server
// and of the manager, the alerts and the metrics.

// watcher looks for conditions after each pause while it is needed, and once more when that need ends.
type watcher struct {
	name   string // completes "cannot check the"
	needed daemon.Need
	pause  daemon.Pause
	find   board.Find
}

func (w watcher) failure() string { return "cannot check the " + w.name }

// watchers returns those of the manager.
func (m *managerDaemon) watchers() []watcher {
	publisher := &users.Publisher{Server: m.Server, Switching: m.role.Switching, Head: m.rules.Head}
	ownLocks := &ownphp.Watcher{Root: m.Root, Libexec: host.LibexecDir, Config: m.LatestConfig, HasNodes: m.hasNodes, Now: m.Now}
	edits := &tracked.EditWatcher{Server: m.Server, Switching: m.role.Switching, Head: m.rules.Head}
	return append(m.commonWatchers(m.arrivals, m.role.Switching),
		watcher{"tracked files", always, daemon.Every(time.Second).OnError(5 * time.Second), edits.Find},
		watcher{"users", always, daemon.Every(time.Second).OnError(10 * time.Second), publisher.Find},
		watcher{"crontabs", always, daemon.Every(2 * time.Second).OnError(10 * time.Second), crontabs.Keeper{Server: m.Server, Serving: m.role.Serving}.Find},
		watcher{"caches", always, daemon.Every(30 * time.Second), m.caches().Find},
		watcher{"file locks", m.hasOwnShares, daemon.Every(5 * time.Second).OnError(time.Minute), ownLocks.Find},
	)
}

// watchers returns those of a node.
func (n *nodeDaemon) watchers() []watcher {
	return append(n.commonWatchers(n.arrivals, nil),
		watcher{"tracked files", always, daemon.Every(time.Second).OnError(5 * time.Second), n.drift.Find},
		watcher{"users", always, daemon.Every(time.Second).OnError(10 * time.Second), n.users.Find},
		watcher{"root's database clients", n.isStandby, daemon.Every(5 * time.Second), feature.RootClientWatcher{Server: n.Server}.Find},
		watcher{"mail load", always, daemon.Every(10 * time.Second), (&mailnode.LoadWatcher{Server: n.Server}).Find},
	)
}

// commonWatchers returns those of every server. switching may be nil.
func (d *daemonBase) commonWatchers(arrivals func() []netip.AddrPort, switching func() bool) []watcher {
	s := d.Server
	isBalanced := func() bool { return len(arrivals()) > 0 }
	list := []watcher{
		{"state database", always, daemon.Every(daemon.SafetyNet).OnError(time.Minute), (&status.DamageWatcher{Server: s}).Find},
		{"panics", always, daemon.Every(2 * time.Second), status.PanicWatcher{Server: s, Own: d.panics}.Find},
		{"disks", always, daemon.Every(2 * time.Second), status.DiskWatcher{Server: s}.Find},
		{"firewalls", always, daemon.Every(5 * time.Second), status.FirewallWatcher{Server: s, Profile: d.keeper.Desired}.Find},
		{"web server", d.hasSites, eachSecond, (&upkeep.WebWatcher{Server: s}).Find},
		{"virtual hosts", isBalanced, eachSecond, (&upkeep.BlockWatcher{Server: s, Arrivals: arrivals}).Find},
	}
	if !d.HasSystemd() {
		return list
	}
	units := &services.Watcher{Server: s, Profile: d.keeper, Switching: switching, Look: systemd.Look, LastError: systemd.LastError}
	return append(list, watcher{"services", always, daemon.Pause(units.Pause).OnError(time.Minute), units.Find})
}

// watchOnce runs one round of each watcher, for iwx-queued --once.
func (d *daemonBase) watchOnce(ctx context.Context, watchers []watcher) {
	for _, w := range watchers {
		_ = daemon.Try(ctx, d.log, w.failure(), d.Board.Watcher(w.name, w.find)) // It has logged the error.
	}
}

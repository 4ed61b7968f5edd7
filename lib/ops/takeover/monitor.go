package takeover

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/database"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/site/job"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Monitor watches the manager's own disks and MariaDB, and reports to the standby. It is stored below /run, because a
// daemon cannot open its state on a read-only disk.
type Monitor struct {
	Spec      failover.Spec
	Automatic bool // a broken manager is to be replaced
	Paused    bool
	Databases bool
	Shares    []string
	History   failover.History
	Health    failover.Health
	Wanted    time.Duration // when the standby last said that it is taking over, by job.Clock; 0 if it is not

	server *local.Server
	db     *database.Replica
}

// sealLimit is how long MariaDB stays sealed for a standby that has stopped answering.
const sealLimit = 10 * time.Minute

func monitorFile(s *local.Server) string { return filepath.Join(s.Run, "failover.monitor") }

// OpenMonitor returns a monitor that continues where the previous daemon has stopped.
func OpenMonitor(s *local.Server) *Monitor {
	m := &Monitor{server: s, db: database.ReplicaOf(s)}
	_ = atomicfile.ReadJSON(monitorFile(s), m) // There is none after a boot.
	return m
}

// Follow adopts the cluster's settings.
func (m *Monitor) Follow(c *desired.Cluster, databases bool, now time.Time) {
	spec := c.ManagerFailover()
	if m.Automatic = c.ReplacesBroken(); !m.Automatic || spec.RingID() != m.Spec.RingID() {
		m.History, m.Wanted = failover.History{}, 0
	}
	m.Spec, m.Databases, m.Shares = spec, databases, c.Mirrored()
	m.Paused = wait.Left(c.Failover.PausedUntil, failover.MaxPause, now) > 0
}

// ReportReadOnly makes one check for a daemon that may be unable to start, if the disk with the state is read-only.
// systemd keeps starting that daemon, so the standby still hears from it.
func ReportReadOnly(ctx context.Context, s *local.Server) {
	s.Identity = &cluster.Identity{}
	if m := OpenMonitor(s); m.Automatic && host.IsReadOnly(s.Lib) {
		_ = m.Check(ctx, slog.New(slog.DiscardHandler)) // The daemon's own error says more.
	}
}

// Check updates Health, and tells the standby if failover is armed. With Automatic, it also restarts a broken MariaDB,
// or seals it while the standby is taking over.
func (m *Monitor) Check(ctx context.Context, log *slog.Logger) (err error) {
	var v failover.Vitals
	readOnly, full := checkDisks(m.server, m.Shares)
	var watchErr error
	if m.Databases && m.Automatic {
		watchErr = m.db.NoticeStops(ctx)
	}
	if m.Databases && (m.Spec.Armed() || readOnly != "") {
		v = m.db.Examine(ctx)
	}
	if v.ReadOnly, v.Full, v.Paused = readOnly, full, m.Paused; ctx.Err() != nil {
		return ctx.Err()
	}
	if request := failover.DatabaseUp; m.Databases && m.Spec.Armed() {
		if v.Absent {
			request = failover.DatabaseDown
		}
		_, _ = m.Spec.Call(ctx, failover.Standby, request) // The status reports an unreachable standby.
	}
	history, health, restart := failover.Diagnose(m.History, v, job.Clock())
	switch wanted := m.Wanted != 0 && job.Clock()-m.Wanted < sealLimit; {
	case wanted && m.Health.Sealed:
		health = m.Health
	case wanted && health.Due():
		log.Warn("the standby is taking over", "reason", health.Fault)
		if m.Databases {
			err = m.db.Seal(ctx, health.ReadOnly)
		}
		health.Sealed = err == nil
	case restart && m.Automatic:
		log.Warn("restarting MariaDB", "frozen", v.PID != 0)
		err = m.db.Restart(ctx, v.PID)
	}
	if m.Databases && (health.ReadOnly || health.Lasting && health.Veto.Reason == "") {
		health.Log = m.db.LogEnd()
	}
	if m.History, m.Health = history, health; !m.Automatic {
		return atomicfile.Remove(monitorFile(m.server))
	}
	if answer := m.Spec.Tell(ctx, health); answer == nil {
		m.Wanted = 0
	} else if errors.Is(answer, failover.ErrDenied) {
		m.Wanted = job.Clock()
	}
	return errors.Join(err, watchErr, atomicfile.WriteJSON(monitorFile(m.server), m))
}

// checkDisks returns a directory on a read-only disk and one on a full disk, among the state, the databases and dirs.
func checkDisks(s *local.Server, dirs []string) (readOnly, full string) {
	all := lists.Map(dirs, func(dir string) string { return filepath.Join("/", s.Root, dir) })
	for _, dir := range append(all, database.ReplicaOf(s).Directory(), s.Lib) {
		if disk, err := host.FilesystemOf(dir); dir == "" || err == nil && !disk.Local {
			continue
		} else if host.IsReadOnly(dir) {
			readOnly = dir
		} else if err == nil && disk.Full() {
			full = dir
		}
	}
	return readOnly, full
}

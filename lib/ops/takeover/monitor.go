package takeover

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/database/replication"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/site/job"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Monitor watches the manager's own disks and MariaDB, and reports to the standby and the witness. It is stored below
// /run, because a daemon cannot open its state on a read-only disk.
type Monitor struct {
	Spec      failover.Spec
	Automatic bool // a broken manager is to be replaced
	Paused    bool
	Databases bool
	Shares    []string
	History   failover.History
	Health    failover.Health
	Wanted    time.Duration // when the standby last said that it is taking over, by job.Clock; 0 if it is not

	server    *local.Server
	db        *replication.Replica
	writer    testWriter
	logReader *logReader
}

// sealLimit is how long MariaDB stays sealed for a standby that has stopped answering.
const sealLimit = 10 * time.Minute

func monitorFile(s *local.Server) string { return filepath.Join(s.Run, "failover.monitor") }

// OpenMonitor returns a monitor that continues where the previous daemon has stopped.
func OpenMonitor(s *local.Server) *Monitor {
	m := &Monitor{server: s, db: replication.ReplicaOf(s)}
	_ = atomicfile.ReadJSON(monitorFile(s), m) // There is none after a boot.
	return m
}

// Follow adopts the cluster's settings.
func (m *Monitor) Follow(ctx context.Context, c *desired.Cluster, databases bool, now time.Time) {
	spec := c.ManagerFailover()
	if m.Automatic && spec.RingID() != m.Spec.RingID() { // The old ring's servers may learn of the change later.
		m.SignOff(ctx)
	}
	if m.Automatic = c.ReplacesBroken(); !m.Automatic || spec.RingID() != m.Spec.RingID() {
		m.History, m.Wanted = failover.History{}, 0
	}
	m.Spec, m.Databases, m.Shares = spec, databases, c.Mirrored()
	m.Paused = wait.Left(c.Failover.PausedUntil, failover.MaxPause, now) > 0
}

// ReportAtStart is called before a daemon opens the state, which it may never get past. If the disks work, it signs off
// until the daemon makes its own checks. Otherwise it makes one check: systemd keeps starting the daemon, so the standby
// still learns what is wrong.
func ReportAtStart(ctx context.Context, s *local.Server) {
	s.Identity = &cluster.Identity{}
	m := OpenMonitor(s)
	if !m.Automatic {
		return
	}
	var v failover.Vitals
	m.writer.run(ctx, vitalDirectories(s, m.Shares), nil, &v)
	if v.Writes.Failure == "" {
		m.SignOff(ctx)
		return
	}
	_ = m.Check(ctx, slog.New(slog.DiscardHandler)) // The daemon's own error says more.
}

// SignOff tells the standby and the witness to expect no test writes until the next report.
func (m *Monitor) SignOff(ctx context.Context) {
	if m.Spec.Armed() {
		_ = m.tell(ctx, failover.Health{}) // A server that is out of reach stops expecting them by itself.
	}
}

// tell sends a report to the standby and the witness, and returns the standby's answer.
func (m *Monitor) tell(ctx context.Context, health failover.Health) error {
	roles := []failover.Role{failover.Standby, failover.Witness}
	answers := panics.Each(len(roles), len(roles), func(i int) error { return m.Spec.Tell(ctx, roles[i], health) })
	return answers[0]
}

// Check updates Health, and tells the standby and the witness if failover is armed. With Automatic, it also makes the
// test writes, and restarts a broken MariaDB, or seals it while the standby is taking over.
//
// It may block if the disk with iwx's own files hangs. The missing reports then speak for themselves.
func (m *Monitor) Check(ctx context.Context, log *slog.Logger) (err error) {
	var watchErr error
	if m.Databases && m.Automatic {
		watchErr = m.db.NoticeStops(ctx)
	}
	v := m.examine(ctx)
	if ctx.Err() != nil {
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
	case wanted && (health.Due() || health.Writes.Lasting):
		log.Warn("the standby is taking over", "reason", health.Cause())
		if m.Databases {
			err = m.db.Seal(ctx, health.ReadOnly || health.Writes.Disk)
		}
		health.Sealed = err == nil
		m.logReader = nil // Only a reading that begins after the seal is final.
	case restart && m.Automatic:
		log.Warn("restarting MariaDB", "frozen", v.PID != 0)
		err = m.db.Restart(ctx, v.PID)
	}
	if m.Databases && (health.ReadOnly || (health.Lasting || health.Writes.Lasting) && health.Veto.Reason == "") {
		health.Log = m.readLogEnd(ctx, health.Writes.Disk)
	}
	m.History, m.Health = history, health
	if !m.Automatic {
		m.SignOff(ctx)
		return atomicfile.Remove(monitorFile(m.server))
	}
	if answer := m.tell(ctx, health); answer == nil {
		m.Wanted = 0
	} else if errors.Is(answer, failover.ErrDenied) {
		m.Wanted = job.Clock()
	}
	return errors.Join(err, watchErr, atomicfile.WriteJSON(monitorFile(m.server), m))
}

// examine returns the manager's vitals.
func (m *Monitor) examine(ctx context.Context) (v failover.Vitals) {
	if !m.Automatic {
		readOnly, full := checkDisks(m.server, m.Shares)
		if m.Databases && (m.Spec.Armed() || readOnly != "") {
			v = m.db.Examine(ctx)
		}
		v.ReadOnly, v.Full, v.Paused = readOnly, full, m.Paused
		return v
	}
	var commit func() error
	if m.Databases {
		v = m.db.Examine(ctx)
		commit = func() error { return m.db.TestWrite(ctx) }
	}
	v.Paused, v.Writes.Regular = m.Paused, true
	m.writer.run(ctx, vitalDirectories(m.server, m.Shares), commit, &v)
	return v
}

// logReader reads the end of the binary log in the background.
type logReader struct {
	slowTask
	db  *replication.Replica
	end failover.LogEnd
}

// readLogEnd returns the end of the binary log. It does not wait long for a disk that is failing.
func (m *Monitor) readLogEnd(ctx context.Context, diskFails bool) failover.LogEnd {
	if m.logReader == nil {
		m.logReader = &logReader{db: replication.ReplicaOf(m.server)}
	}
	reader := m.logReader
	reader.start(func() error {
		reader.end = reader.db.LogEnd()
		return nil
	})
	limit := failover.WriteSuspect / 2
	if diskFails {
		limit = testPatience
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := reader.wait(ctx); err != nil {
		return failover.LogEnd{Error: "cannot read the binary log: " + err.Error()}
	}
	return reader.end
}

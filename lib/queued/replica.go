package queued

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/condition"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/fault"
)

// currentServer returns a copy of m.Server with the current settings and identity.
func (m *managerDaemon) currentServer(ctx context.Context) (here *local.Server, err error) {
	here = m.current()
	here.Identity, err = m.Store.Identity(ctx)
	return here, err
}

// servePrimary returns a connection on which database.Serve answers the standby about the manager's MariaDB.
func (m *managerDaemon) servePrimary(ctx context.Context) (*os.File, error) {
	here, err := m.currentServer(ctx)
	if err != nil {
		return nil, err
	}
	return m.converse("the standby's database request", func(conn *os.File) error { database.Serve(m.ctx, here, conn); return nil })
}

// stopWrites has this manager's MariaDB refuse the writes of sites. It fails only for a long write, which
// clients would have to wait for. After other faults, the standby decides.
func (m *managerDaemon) stopWrites(ctx context.Context) error {
	err := m.tryLogged(ctx, "cannot make MariaDB read-only", func(ctx context.Context) error {
		here, err := m.currentServer(ctx)
		if err != nil {
			return err
		}
		done, err := database.SetReadOnly(ctx, here, true)
		if done {
			m.log.Info("MariaDB is read-only")
		}
		return err
	})
	if errors.Is(err, database.ErrLongWrite) {
		return err
	}
	return nil
}

// stopDatabase is stopWrites for a switchover. It seals a MariaDB that is too broken for that.
func (m *managerDaemon) stopDatabase(ctx context.Context) error {
	here, err := m.currentServer(ctx)
	if err != nil {
		return err
	}
	if used, _ := database.OnManager(ctx, here); used && database.ReplicaOf(here).IsBroken(ctx) {
		return database.ReplicaOf(here).Seal(ctx, false)
	}
	return m.stopWrites(ctx)
}

// allowWrites undoes stopWrites. If that fails, the standby reports it.
func (m *managerDaemon) allowWrites(ctx context.Context) {
	_ = m.tryLogged(ctx, "cannot make MariaDB writable again", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, stopLimit/4) // a hung MariaDB must not delay the sites without a database
		defer cancel()
		here, err := m.currentServer(ctx)
		if err == nil {
			_, err = database.SetReadOnly(ctx, here, false)
		}
		return err
	})
}

// Times of the manager's checks of its database server.
const (
	databaseCheck = 5 * time.Second
	databaseLimit = 15 * time.Second
)

// yielding reports whether the standby is taking over, so that MariaDB must not become writable.
func (m *managerDaemon) yielding() bool {
	return m.switching.Load() || m.ended.Load() != nil || m.rules.Health.Load().Sealed
}

// keepPrimary keeps MariaDB running and writable, also if it was still catching up when this server took over.
func (m *managerDaemon) keepPrimary(ctx context.Context) error {
	db, promoted, last := database.ReplicaOf(m.Server), false, ""
	pause := func(error) time.Duration {
		return map[bool]time.Duration{false: databaseCheck, true: time.Second}[db.Held()]
	}
	return m.repeat(ctx, "cannot check MariaDB", pause, func(ctx context.Context) error {
		c := m.read.Load()
		if c == nil || m.yielding() {
			return nil
		}
		here, wasReplica := m.current(), false
		here.Identity = m.rules.CurrentIdentity()
		used, err := database.OnManager(ctx, here)
		if used && !c.ReplacesBroken() { // Otherwise the monitor restarts it.
			db.Revive(ctx, false)
		}
		if used && !promoted {
			wasReplica, err = takeover.FinishReplica(ctx, here)
		}
		if err == nil && !m.yielding() {
			err = db.Lead(ctx, used && c.HasStandby())
		}
		if err == nil && used && !promoted {
			err = db.StartEvents(ctx)
			promoted = err == nil
		}
		if err == nil && wasReplica {
			m.log.Info("the database replica is now the primary")
		} else if err != nil && err.Error() != last && ctx.Err() == nil {
			m.log.Warn("waiting to make MariaDB the primary", "reason", err)
		}
		last = fmt.Sprint(err)
		return nil
	})
}

// databaseConditions reports a database server that does not accept writes.
func (m *managerDaemon) databaseConditions(ctx context.Context) []condition.Condition {
	here := m.current()
	if here.Config.Database.Server == "" {
		return nil
	}
	ctx, cancel := fault.WithTimeout(ctx, databaseLimit, "the database server")
	defer cancel()
	if err := database.CheckWritable(ctx, here); err != nil {
		return []condition.Condition{{Kind: condition.KindDatabases, State: "not writable", Severity: condition.Failed, Detail: fault.Message(err), Hint: fault.HintOf(err)}}
	}
	return nil
}

// askPrimary asks the manager about its MariaDB; see database.AskPrimary.
func (n *nodeDaemon) askPrimary(ctx context.Context) (*database.Primary, error) {
	recipient, err := standby.Key(n.StandbyKey).Recipient()
	if err != nil {
		return nil, err
	}
	return database.AskPrimary(func(share string) (io.ReadWriteCloser, error) { return n.client.Mirror(ctx, recipient, share, false) })
}

// resumeReplica restarts replication between the runs of the mirror, which report any problem.
func (n *nodeDaemon) resumeReplica(ctx context.Context) error {
	return n.repeat(ctx, "cannot resume the replica", func(error) time.Duration { return databaseCheck }, func(ctx context.Context) error {
		if db := database.ReplicaOf(n.Server); db.Held() && setup.IsMissing(n.StandbyKey) && n.mirrored.Load() == nil {
			if exists, _ := db.Exists(ctx); exists { // the role was removed during a copy
				return db.End(ctx)
			}
		} else if db.Held() {
			db.Revive(ctx, false)
			_, _ = db.Resume(ctx, false, func() (*database.Primary, error) { return n.askPrimary(ctx) })
		}
		return nil
	})
}

// keepReplica calls takeover.KeepReplica, and puts the result into status. The caller holds the lock of the mirror.
func (n *nodeDaemon) keepReplica(ctx context.Context, spec *standby.Spec, status *cluster.MirrorStatus) error {
	o := database.KeepOptions{Now: n.ctx.Now(), Limit: min(spec.Interval, database.CatchUp), Notef: func(format string, args ...any) {
		n.log.Info(fmt.Sprintf(format, args...))
		copying := *status
		copying.Replica = &cluster.ReplicaStatus{}
		describeMirror(&copying, spec)
		n.mirrored.Store(&copying)
		n.replayer.WakeReporter()
	}}
	primary, err := n.askPrimary(ctx)
	if err != nil {
		return err
	}
	replica, err := takeover.KeepReplica(ctx, n.Server, spec.Directory, primary, o)
	if replica != nil && replica.Error != "" && ctx.Err() == nil && (status.Replica == nil || status.Replica.Error != replica.Error) {
		n.log.Warn("the database replica is not ready to take over", "error", replica.Error)
	}
	status.Replica = replica
	return err
}

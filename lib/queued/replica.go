package queued

import (
	"context"
	"io"
	"os"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/condition"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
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

// stopWrites has this manager's MariaDB refuse the writes of sites. In a switch, the standby checks that it does.
func (m *managerDaemon) stopWrites(ctx context.Context) {
	_ = m.tryLogged(ctx, "cannot make MariaDB read-only", func(ctx context.Context) error {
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

// finishPromotion makes MariaDB the primary if it was still catching up, or not running, when this server took over.
func (m *managerDaemon) finishPromotion(ctx context.Context) error {
	last := ""
	_ = wait.Until(ctx, wait.Every(databaseCheck), func() (bool, error) {
		if m.switching.Load() {
			return false, nil
		}
		wasReplica, err := takeover.FinishReplica(ctx, m.current())
		switch {
		case err == nil && wasReplica:
			m.log.Info("the database replica is now the primary")
		case err != nil && err.Error() != last && ctx.Err() == nil:
			m.log.Warn("waiting to make MariaDB the primary", "reason", err)
			last = err.Error()
		}
		return err == nil, nil
	})
	<-ctx.Done()
	return nil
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
		return []condition.Condition{{Kind: "databases", State: "not writable", Severity: condition.Failed, Detail: fault.Message(err), Hint: fault.HintOf(err)}}
	}
	return nil
}

// keepReplica makes this node's MariaDB a replica of the manager's, or checks that it is current. It puts the
// result, also the replica's errors, into status.Replica, and saves in the mirror's state when the replica
// was last current. The caller holds the lock of the mirror.
func (n *nodeDaemon) keepReplica(ctx context.Context, spec *standby.Spec, recipient string, status *cluster.MirrorStatus) error {
	asked := n.ctx.Now()
	primary, err := database.AskPrimary(func(share string) (io.ReadWriteCloser, error) { return n.client.Mirror(ctx, recipient, share, false) })
	if err != nil {
		return err
	}
	if primary != nil {
		defer primary.Close()
	}
	state, err := standby.ReadState(spec.Directory)
	if err != nil {
		return err
	}
	if state.Databases = primary != nil; primary == nil {
		status.Replica = nil
		return state.Write(spec.Directory)
	}
	current, replicaErr := database.ReplicaOf(n.Server).Keep(ctx, primary, min(spec.Interval, database.CatchUp), func() {
		n.log.Info("copying the manager's databases")
		state.Replica = time.Time{}
		_ = n.tryLogged(ctx, "cannot note that the replica is incomplete", func(context.Context) error { return state.Write(spec.Directory) })
		copying := *status
		copying.Replica = &cluster.ReplicaStatus{}
		describeMirror(&copying, spec)
		n.mirrored.Store(&copying)
		n.replayer.WakeReporter()
	})
	if current {
		state.Replica = asked
	}
	replica := &cluster.ReplicaStatus{}
	if !state.Replica.IsZero() {
		replica.Current = state.Replica.UnixMilli()
	}
	if replicaErr != nil {
		replica.Error, replica.Hint = fault.Message(replicaErr), fault.HintOf(replicaErr)
		if ctx.Err() == nil && (status.Replica == nil || status.Replica.Error != replica.Error) {
			n.log.Warn("the database replica is not ready to take over", "error", replica.Error)
		}
	}
	status.Replica = replica
	return state.Write(spec.Directory)
}

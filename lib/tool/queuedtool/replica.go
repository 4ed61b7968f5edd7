package queuedtool

import (
	"context"
	"io"
	"os"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/local"
	"iwx/lib/local/database"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

// asNow returns this server with the settings and addresses that it has now.
func (m *managerDaemon) asNow(ctx context.Context) (*local.Server, error) {
	here := *m.Server
	id, err := m.Store.Identity(ctx)
	here.Config, here.Identity = *m.config.Load(), id
	return &here, err
}

// servePrimary connects the standby to database.Serve.
func (m *managerDaemon) servePrimary(ctx context.Context) (*os.File, error) {
	here, err := m.asNow(ctx)
	if err != nil {
		return nil, err
	}
	own, other, err := standby.Pair()
	if err != nil {
		return nil, err
	}
	go func() {
		defer own.Close()
		_ = panics.Try(m.log, "answer the standby about the databases", func() error { database.Serve(m.ctx, here, own); return nil }) // it outlives the request
	}()
	return other, nil
}

// stopWrites has this manager's MariaDB refuse the writes of sites. In a switch, the standby checks that it does.
func (m *managerDaemon) stopWrites(ctx context.Context) {
	_ = m.tryLogged(ctx, "cannot make MariaDB read only", func(ctx context.Context) error {
		here, err := m.asNow(ctx)
		if err != nil {
			return err
		}
		done, err := database.SetReadOnly(ctx, here, true)
		if done {
			m.log.Info("MariaDB is read only")
		}
		return err
	})
}

// allowWrites undoes stopWrites. If that fails, the standby reports it.
func (m *managerDaemon) allowWrites(ctx context.Context) {
	_ = m.tryLogged(ctx, "cannot have MariaDB take writes again", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, stopLimit/4) // a hung MariaDB must not delay the sites without a database
		defer cancel()
		here, err := m.asNow(ctx)
		if err == nil {
			_, err = database.SetReadOnly(ctx, here, false)
		}
		return err
	})
}

// keepReplica has this node's MariaDB follow the manager's, and puts the result into status. The caller has the lock of the
// mirror.
func (n *nodeDaemon) keepReplica(ctx context.Context, spec *standby.Spec, recipient string, status *cluster.MirrorStatus) error {
	asked := n.ctx.Now()
	primary, err := database.AskPrimary(func(share string) (io.ReadWriteCloser, error) { return n.client.Mirror(ctx, recipient, share, false) })
	if err != nil {
		return err
	}
	if primary == nil {
		status.Replica = nil
		return nil
	}
	defer primary.Close()
	state, err := standby.ReadState(spec.Directory)
	if err != nil {
		return err
	}
	current, failed := database.ReplicaOf(n.Server).Keep(ctx, primary, min(spec.Interval, database.CatchUp), func() {
		n.log.Info("copying the manager's databases")
		state.Replica = time.Time{}
		copying := *status
		copying.Replica = &cluster.ReplicaStatus{}
		describeMirror(&copying, spec)
		n.mirrored.Store(&copying)
		n.replayer.Touch()
	})
	if current {
		state.Replica = asked
	}
	is := &cluster.ReplicaStatus{}
	if !state.Replica.IsZero() {
		is.Current = state.Replica.UnixMilli()
	}
	if failed != nil {
		is.Error, is.Hint = fault.Plain(failed), fault.HintOf(failed)
		if ctx.Err() == nil && (status.Replica == nil || status.Replica.Error != is.Error) {
			n.log.Warn("the replica of the databases cannot take over", "error", is.Error)
		}
	}
	status.Replica = is
	return state.Write(spec.Directory)
}

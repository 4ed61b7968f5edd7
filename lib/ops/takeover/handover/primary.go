package handover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/database/replication"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/wait"
)

// stopWrites has this manager's MariaDB refuse the writes of sites. It fails only for a long write, which
// clients would have to wait for. After other faults, the standby decides.
func (r *Role) stopWrites(ctx context.Context) error {
	err := daemon.Try(ctx, r.Log, "cannot make MariaDB read-only", func(ctx context.Context) error {
		here, err := r.Server.Reread(ctx)
		if err != nil {
			return err
		}
		done, err := replication.SetReadOnly(ctx, here, true)
		if done {
			r.Log.Info("MariaDB is read-only")
		}
		return err
	})
	if errors.Is(err, replication.ErrLongWrite) {
		return err
	}
	return nil
}

// stopDatabase is stopWrites for a switchover. It seals a MariaDB that is too broken for that.
func (r *Role) stopDatabase(ctx context.Context) error {
	here, err := r.Server.Reread(ctx)
	if err != nil {
		return err
	}
	if used, _ := replication.OnManager(ctx, here); used && replication.ReplicaOf(here).IsBroken(ctx) {
		return replication.ReplicaOf(here).Seal(ctx, false)
	}
	return r.stopWrites(ctx)
}

// allowWrites undoes stopWrites. If that fails, the standby reports it.
func (r *Role) allowWrites(ctx context.Context) {
	_ = daemon.Try(ctx, r.Log, "cannot make MariaDB writable again", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, stopLimit/4) // a hung MariaDB must not delay the sites without a database
		defer cancel()
		here, err := r.Server.Reread(ctx)
		if err == nil {
			_, err = replication.SetReadOnly(ctx, here, false)
		}
		return err
	})
}

// Primary looks after the manager's MariaDB and its health, for as long as this server has the role.
type Primary struct {
	Server  *local.Server
	Log     *slog.Logger
	Rules   *cluster.Manager
	Cluster func() *desired.Cluster // nil while unknown
	Role    *Role
}

// databaseCheck is the interval of Primary's checks while all is well.
const databaseCheck = 5 * time.Second

// yielding reports whether the standby is taking over, so that MariaDB must not become writable.
func (p *Primary) yielding() bool {
	return p.Role.CheckServing() != nil || p.Rules.Health.Load().Sealed
}

// KeepWritable keeps MariaDB running and writable, even if it was still catching up when this server took over.
func (p *Primary) KeepWritable(ctx context.Context) error {
	db, promoted, last := replication.ReplicaOf(p.Server), false, ""
	pause := func(error) time.Duration {
		if db.Held() {
			return time.Second
		}
		return wait.Beat(databaseCheck)
	}
	keep := func(ctx context.Context) error {
		c := p.Cluster()
		if c == nil || p.yielding() {
			return nil
		}
		here, wasReplica := p.Server.Latest(), false
		here.Identity = p.Rules.CurrentIdentity()
		used, err := replication.OnManager(ctx, here)
		if used && !c.ReplacesBroken() { // Otherwise the monitor restarts it.
			db.Revive(ctx, false)
		}
		if used && !promoted {
			wasReplica, err = takeover.FinishReplica(ctx, here)
		}
		if err == nil && !p.yielding() {
			err = db.Lead(ctx, used && c.HasStandby())
		}
		if err == nil && used && !promoted {
			err = db.StartEvents(ctx)
			promoted = err == nil
		}
		if err == nil && wasReplica {
			p.Log.Info("the database replica is now the primary")
		} else if err != nil && err.Error() != last && ctx.Err() == nil {
			p.Log.Warn("waiting to make MariaDB the primary", "reason", err)
		}
		last = fmt.Sprint(err)
		return err
	}
	for {
		err := daemon.QuietRound(ctx, p.Log, "cannot make MariaDB the primary", keep)
		if wait.Sleep(ctx, pause(err)) != nil {
			return nil
		}
	}
}

// Monitor runs a takeover.Monitor until ctx ends.
func (p *Primary) Monitor(ctx context.Context) error {
	monitor := takeover.OpenMonitor(p.Server)
	pause := func(error) time.Duration {
		if monitor.Automatic && (monitor.Health.Fault != "" || monitor.Health.Writes.Lasting) {
			return time.Second
		}
		return wait.Beat(databaseCheck)
	}
	defer func() {
		if p.Role.Lifetime.Err() != nil { // A daemon that ends with an error may do so because of its disk.
			monitor.SignOff(context.WithoutCancel(ctx))
		}
	}()
	return daemon.Repeat(ctx, p.Log, "cannot check this manager's health", pause, func(ctx context.Context) error {
		if p.Role.CheckServing() != nil {
			monitor.SignOff(ctx)
			return nil
		}
		here, before := p.Server.Latest(), monitor.Health
		here.Identity = p.Rules.CurrentIdentity()
		used, err := replication.OnManager(ctx, here)
		if c := p.Cluster(); c != nil && err == nil {
			monitor.Follow(ctx, c, used, p.Server.Now())
		}
		err = monitor.Check(ctx, p.Log)
		if p.Rules.Health.Store(new(monitor.Health)); before.Sealed && !monitor.Health.Sealed {
			p.Role.allowWrites(ctx)
		}
		return err
	})
}

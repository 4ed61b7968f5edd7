package replication

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Outage is a database server that does not accept writes.
type Outage struct {
	Condition  condition.Condition
	Down       bool // it does not answer queries either
	Restarting bool // the manager's daemon is trying to start it
}

// Watch explains the outages of the database server. It remembers the starts of the manager's MariaDB between two calls.
type Watch struct {
	starts []string // of its unit, since it last answered
	failed bool     // one of them has failed
	hung   bool     // the last trial write got no answer in time
}

// writeLimit is how long a working server may take for the trial write.
const writeLimit = 15 * time.Second

// Check returns the present outage, or nil if the server accepts writes or none is configured.
func (w *Watch) Check(ctx context.Context, here *local.Server) *Outage {
	if here.Config.Database.Server == "" {
		return nil
	}
	write := func(ctx context.Context) error { return database.CheckWritable(ctx, here) }
	isAlive := func() bool {
		where, _, _ := locate(ctx, here)
		return where != elsewhere && !ReplicaOf(here).Examine(ctx).Silent
	}
	err := w.tryWrite(ctx, write, isAlive)
	if err == nil {
		*w = Watch{}
		return nil
	}
	outage := &Outage{
		Condition: condition.Condition{
			Kind: condition.KindDatabases, State: "not writable", Severity: condition.Failed,
			Detail: fault.Message(err), Hint: fault.HintOf(err),
		},
		Down: w.hung || errors.Is(err, database.ErrAbsent) || slices.Contains(database.ConnectionErrors, database.ErrorNumber(err)),
	}
	if where, _, _ := locate(ctx, here); where == elsewhere {
		host, _ := here.Config.Database.Endpoint()
		outage.describeExternal(host)
		return outage
	}
	w.describe(outage, here.Identity.Name, ReplicaOf(here).Examine(ctx))
	return outage
}

// tryWrite calls write with a time limit, and sets w.hung. On an overloaded manager, starting the client programs can
// use up that time while the sites still work. So a server that is alive gets a second, longer try before an outage
// begins.
func (w *Watch) tryWrite(ctx context.Context, write func(context.Context) error, isAlive func() bool) error {
	try := func(limit time.Duration) error {
		limited, cancel := fault.WithTimeout(ctx, limit, "the database server")
		defer cancel()
		err := write(limited)
		w.hung = err != nil && limited.Err() != nil
		return err
	}
	wasHung := w.hung
	err := try(writeLimit)
	if w.hung && !wasHung && isAlive() {
		return try(database.AskLimit)
	}
	return err
}

// describeExternal completes the outage of a server that is not the manager's.
func (o *Outage) describeExternal(host string) {
	name := "the database server " + host
	if _, err := netip.ParseAddr(host); err == nil {
		name = "the external database server"
	}
	o.Condition.Item = host
	o.Condition.Headline = name + " does not accept writes"
	if o.Down {
		o.Condition.Headline = name + " does not answer"
	}
}

// describe completes the outage of the MariaDB on a manager. The error of a client only guesses why it cannot
// connect, so its hint stays only if MariaDB answers at its socket.
func (w *Watch) describe(outage *Outage, manager string, v failover.Vitals) {
	c := &outage.Condition
	name := "MariaDB on " + manager
	if !v.Silent {
		w.starts, w.failed = nil, false
		c.Headline = name + " does not accept writes"
		if outage.Down {
			c.Headline = name + " does not answer the sites"
		}
		return
	}
	w.noteStart(v)
	outage.Down = true
	outage.Restarting = v.Absent && !v.Stopped && v.Start != ""
	c.Hint = "on " + manager + ": systemctl status mariadb; journalctl -u mariadb"
	switch {
	case v.Stopped:
		c.Headline, c.Hint = name+" is stopped", "on "+manager+": systemctl start mariadb"
	case w.failed:
		c.Headline = name + " cannot start"
	case !v.Absent:
		c.Headline = name + " does not answer"
	case v.PID != 0:
		c.Headline = name + " is starting"
	default:
		c.Headline = name + " is not running"
	}
}

// noteStart notices when a start that began during the outage has ended without bringing MariaDB back.
func (w *Watch) noteStart(v failover.Vitals) {
	if w.failed {
		return
	}
	w.starts = lists.AppendNew(w.starts, v.Start)
	ended := len(w.starts) - 1 // The first one may be the run that has crashed.
	if v.PID != 0 {
		ended--
	}
	w.failed = ended > 0
}

// Package queued is the daemon iwx-queued(8): its start-up, its signals, and the list of its duties in duties.go. Each duty
// lives with its subject. The queue itself is served by cluster.Manager, and replayed by package cluster/replay.
package queued

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os/exec"
	"runtime/debug"
	"time"

	"iwx/lib/cli"
	"iwx/lib/condition/board"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/database"
	"iwx/lib/database/direct"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/ops/appliers"
	"iwx/lib/ops/node/maintenance"
	"iwx/lib/ops/sites/purge"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/ops/sites/upkeep"
	"iwx/lib/ops/takeover"
	"iwx/lib/state"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
)

// Run runs the daemon of the manager or of a node. A manager that was replaced gives up its services before
// it exits. With once, a node replays what is due, reports it, and returns.
func Run(c *cli.Context, once bool) error {
	if err := local.MakeRun(host.At(c.Root)); err != nil {
		return err
	}
	c.Context = database.WithPoller(c.Context, &database.Poller{Ask: direct.Ask})
	takeover.ReportAtStart(c, &local.Server{Paths: host.At(c.Root)})
	s, err := local.Open(c)
	if errors.Is(err, state.ErrLost) && !once {
		return fault.WithCode(err, fault.Config) // Restarts would not help, and could get in the way of the restore.
	}
	if err != nil && !once {
		err = daemon.StartError(err)
	}
	if err != nil {
		return err
	}
	defer s.Close()
	if s.IsManager() && once {
		return fault.Hint(fault.New(fault.Usage, "this server is the manager, which does not replay the queue"),
			"iwx-queued --once is for nodes")
	}
	d, err := begin(c, s)
	if err != nil {
		return err
	}
	defer d.end()
	return panics.Try(d.log, "the daemon itself", func() error {
		if s.IsManager() {
			m, err := d.asManager(c)
			if err != nil {
				return err
			}
			defer d.guard.Close() // A shutdown also waits for GiveUp.
			err = m.serve(c)
			if successor, readErr := m.Store.Successor(c); readErr == nil && successor != nil && !successor.Switching() {
				return m.role.GiveUp(c, successor)
			}
			return err
		}
		n, err := d.asNode(c)
		if err != nil {
			return err
		}
		defer n.runner.Close()
		if once {
			return n.once(c)
		}
		return n.serve()
	})
}

// daemonBase is the part of the daemon that managers and nodes have in common.
type daemonBase struct {
	*local.Server
	ctx      *cli.Context
	log      *slog.Logger
	level    *slog.LevelVar
	watchdog *daemon.Watchdog
	panics   *panics.Counter
	waker    *daemon.Waker
	lock     io.Closer
	gate     daemon.Gate

	certificate *local.CertificateKeeper
	keeper      *converge.Keeper
	mounts      *storage.Watcher
	reloader    *reload.Reloader
	purges      *purge.Relay
	selfTest    *upkeep.SelfTester
	guard       *maintenance.Guard
}

// daemonName is the name of the daemon's unit, for its panic count.
const daemonName = "iwx-queued"

// heapPercent keeps an idle daemon small. It allocates little, so more frequent garbage collections
// cost nothing.
const heapPercent = 25

// softMemory is the number of bytes above which the daemon collects garbage all the time, see
// runtime/debug.SetMemoryLimit. It can use more while it transfers large entries or outputs. The
// unit has the hard limit.
const softMemory = 256 << 20

// begin takes the lock of the daemon, which fails if another one runs, and sets up the parts that managers
// and nodes have in common. The caller calls end.
func begin(c *cli.Context, s *local.Server) (*daemonBase, error) {
	debug.SetGCPercent(heapPercent)
	debug.SetMemoryLimit(softMemory)
	d := &daemonBase{Server: s, ctx: c, level: &slog.LevelVar{}}
	d.panics = panics.NewCounter(s.Panics, daemonName, c.Now)
	d.log = d.panics.Logger(daemon.NewLogger(c.Tool, c.LogStream(), d.level, c.Getenv))
	s.Board = board.New(s.Paths.Conditions, c.Now, d.log)
	d.watchdog = daemon.NewWatchdog(d.log, c.Now)
	if err := d.configure(s.Config); err != nil {
		return nil, err
	}
	var err error
	if d.lock, err = daemon.Lock(s.DaemonLock, local.DaemonUnit); err != nil {
		return nil, err
	}
	_ = s.Board.Adopt() // The duty "board" tries again, and reports the error.
	if d.waker, err = daemon.Listen(s.Run); err != nil {
		d.lock.Close()
		return nil, err
	}
	d.certificate, err = local.NewCertificateKeeper(s, d.log) // from now on, a renewal by a tool wakes this daemon
	if err != nil {
		d.end()
		return nil, err
	}
	turns := &reload.Turns{NodeID: s.Identity.NodeID, Now: c.Now}
	if d.keeper, err = converge.NewKeeper(c, appliers.Converger(s, c.Now, d.log, turns.Take)); err != nil {
		d.end()
		return nil, err
	}
	d.keeper.OnChange = d.gate.Notify
	d.mounts = desired.NewWatcher(s.Store, c.Now, d.log)
	d.reloader = &reload.Reloader{Server: s, Log: d.log, Keeper: d.keeper, Turns: turns, Requested: d.gate.Notify}
	d.purges = &purge.Relay{Server: s, Log: d.log}
	d.selfTest = &upkeep.SelfTester{Server: s, Log: d.log, Keeper: d.keeper, Mounts: d.mounts.Health}
	d.guard = &maintenance.Guard{Server: s, Log: d.log}
	return d, nil
}

// end lets another daemon start.
func (d *daemonBase) end() {
	if err := d.panics.Close(); err != nil {
		d.log.Error("cannot count the panics", "error", err)
	}
	d.waker.Close()
	d.lock.Close()
}

// configure takes new settings.
func (d *daemonBase) configure(config conf.Config) error {
	if err := d.level.UnmarshalText([]byte(config.Log.Level)); err != nil {
		return err
	}
	d.SetLatestConfig(config)
	d.gate.Notify()
	return nil
}

// reload handles SIGHUP. If the new settings are bad, the old ones stay.
func (d *daemonBase) reload(ctx context.Context) error {
	config, err := conf.Load(ctx, d.Paths.Config)
	if err == nil {
		err = d.configure(config)
	}
	if err != nil {
		return err
	}
	d.PokeBalance() // the profiles may change with the settings
	return d.certificate.Reload(ctx)
}

// toolCommand returns the command to run another program of iwx, by its path or the name of a tool, which logs to this daemon's log. When
// ctx ends, it gets SIGTERM, and SIGKILL ten seconds later.
func (d *daemonBase) toolCommand(ctx context.Context, path string, args ...string) *exec.Cmd {
	if d.Sandboxed() {
		args = append(args, "--root", d.Root)
	}
	cmd := command.Tool(ctx, d.Root, path, args...)
	cmd.Stdout, cmd.Stderr = d.ctx.LogStream(), d.ctx.LogStream()
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

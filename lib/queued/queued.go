// Package queued is the daemon iwx-queued(8). On the manager it serves the command queue to the
// nodes, on a node it replays it. Packages cluster and replay have the rules; this one connects
// their parts.
package queued

import (
	"context"
	"crypto/x509"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"runtime/debug"
	"sync/atomic"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster/pki"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/wait"
)

// Run runs the daemon of the manager or of a node. A manager that was replaced gives up its services before
// it exits. With once, a node replays what is due, reports it, and returns.
func Run(c *cli.Context, once bool) error {
	if err := local.MakeRun(host.At(c.Root)); err != nil {
		return err
	}
	takeover.ReportReadOnly(c, &local.Server{Paths: host.At(c.Root)})
	s, err := local.Open(c)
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
			err = m.serve(c)
			if successor, readErr := m.Store.Successor(c); readErr == nil && successor != nil && !successor.Switching() {
				return m.giveUp(c, successor)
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
	config   atomic.Pointer[conf.Config]
	keys     pki.Store
	creds    *pki.Credentials // this server's own certificate
	watchdog *daemon.Watchdog
	panics   *panics.Counter
	waker    *daemon.Waker
	lock     io.Closer
	keeper   *converge.Keeper
	turns    turns

	purges    purges
	selfTests selfTests

	oldKey  atomic.Pointer[string] // cluster.Orders.Rekey, as last received
	renewal wait.Signal            // set when the certificate has to be renewed now

	certified   wait.Signal                 // set when there is a new certificate
	certificate atomic.Pointer[os.FileInfo] // the file of the one in use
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
	d := &daemonBase{Server: s, ctx: c, level: &slog.LevelVar{}, keys: pki.Store{Dir: s.PKI}, renewal: wait.NewSignal(), certified: wait.NewSignal()}
	d.panics = panics.NewCounter(s.Panics, daemonName, c.Now)
	d.log = d.panics.Logger(daemon.NewLogger(c.Tool, c.LogStream(), d.level, c.Getenv))
	d.watchdog = daemon.NewWatchdog(d.log, c.Now)
	if err := d.configure(s.Config); err != nil {
		return nil, err
	}
	var err error
	if d.lock, err = daemon.Lock(s.DaemonLock, local.DaemonUnit); err != nil {
		return nil, err
	}
	if d.waker, err = daemon.Listen(s.Run); err != nil {
		d.lock.Close()
		return nil, err
	}
	cert, err := d.keys.Certificate() // from now on, a renewal by a tool wakes this daemon
	if err != nil {
		d.end()
		return nil, err
	}
	d.creds = pki.NewCredentials(cert)
	if d.keeper, err = converge.NewKeeper(c, desired.Converger(s, c.Now, d.log, d.turn)); err != nil {
		d.end()
		return nil, err
	}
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
	d.config.Store(&config)
	return nil
}

// readCertificate loads this server's certificate if its file has changed. A node then sends a request with
// the new one at once, which makes the manager refuse the former one.
func (d *daemonBase) readCertificate(ctx context.Context) error {
	info, statErr := d.keys.Stat()
	last := d.certificate.Load()
	if statErr == nil && last != nil && os.SameFile(*last, info) && info.ModTime().Equal((*last).ModTime()) {
		return nil // unchanged; the manager calls this at every change of its state
	}
	cert, err := d.keys.Certificate()
	if err != nil {
		return err
	}
	if statErr == nil {
		d.certificate.Store(&info)
	}
	former := d.creds.Leaf()
	d.creds.Set(cert)
	d.certified.Set()
	if former == nil || former.Equal(cert.Leaf) || d.IsManager() {
		return nil
	}
	client, err := d.ManagerClient(ctx, d.creds, d.ctx.Now)
	if err != nil {
		return err
	}
	defer client.Close()
	_, _ = client.Hello(ctx) // if it fails, the next request does the same
	return nil
}

// run runs members, the goroutines of the daemon, together with those that both managers and nodes have; see
// daemon.Run.
func (d *daemonBase) run(members ...daemon.Member) error {
	members = append(members,
		d.watchdog.Member(),
		daemon.Member{Name: "state", Run: func(ctx context.Context) error { return d.KeepState(ctx, d.log, d.ctx.Now, local.Rescue) }},
		daemon.Reloader(d.log, func(ctx context.Context) error {
			config, err := conf.Load(ctx, d.Paths.Config)
			if err == nil {
				err = d.configure(config)
			}
			if err != nil {
				return err // the old settings stay
			}
			d.PokeBalance() // the profiles may change with the settings
			return d.readCertificate(ctx)
		}),
		daemon.Member{Name: "renew", Run: d.renewCertificate},
		daemon.Member{Name: "prune", Run: d.prune},
		daemon.Member{Name: "profile", Run: d.keeper.Run},
		daemon.Member{Name: "reloads", Run: d.reloads},
		daemon.Member{Name: "units", Run: d.watchUnits},
		daemon.Member{Name: "purges", Run: d.takePurges},
		daemon.Member{Name: "pipes", Run: d.watchPipes},
		daemon.Member{Name: "packages", Run: d.watchPackages},
	)
	if !d.Sandboxed() {
		// Check the profile when somebody removes one of its virtual IPs from an interface.
		vips := &vip.Watcher{Log: d.log, OnMissing: d.keeper.CheckNow, Wanted: func(ctx context.Context) ([]netip.Addr, error) {
			saved, err := d.Store.Profile().Load(ctx)
			if err != nil {
				return nil, err
			}
			return vip.Of(saved.Desired.Document), nil
		}}
		members = append(members, daemon.Member{Name: "addresses", Run: vips.Run},
			daemon.Member{Name: "ballast", Run: reserve.Ballast{Dir: d.Reserve, Log: d.log}.Run})
	}
	if d.IsManager() {
		return daemon.Run(d.ctx, d.log, members...)
	}
	return daemon.RunWithin(d.ctx, d.log, nodeGrace, members...)
}

// nodeGrace is the time that the goroutines of a node's daemon have to end. A goroutine that reads the share
// of a lost manager hangs, and in a promotion visitors wait for the standby's daemon to end.
const nodeGrace = 3 * time.Second

// current returns a copy of d.Server with the current settings.
func (d *daemonBase) current() *local.Server {
	here := *d.Server
	here.Config = *d.config.Load()
	return &here
}

// repeat calls tryLogged until ctx ends, with a pause that depends on the result.
func (d *daemonBase) repeat(ctx context.Context, what string, pause func(err error) time.Duration, do func(context.Context) error) error {
	for wait.Sleep(ctx, pause(d.tryLogged(ctx, what, do))) == nil {
	}
	return nil
}

// tryLogged calls do, and returns its error or panic. Unless ctx has ended, it also logs that, with the
// message what.
func (d *daemonBase) tryLogged(ctx context.Context, what string, do func(context.Context) error) error {
	err := panics.Try(d.log, what, func() error { return do(ctx) })
	if err != nil && ctx.Err() == nil {
		d.log.Error(what, "error", err)
	}
	return err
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

// pruneEvery is the interval in which old history is removed.
const pruneEvery = time.Hour

// prune removes history beyond the age and number in the settings. It does not follow a clock that is set
// ahead while the daemon runs.
func (d *daemonBase) prune(ctx context.Context) error {
	var clock wait.Steady
	for {
		q, now := d.config.Load().Queue, clock.At(d.ctx.Now())
		before := now.AddDate(0, 0, -q.HistoryDays)
		d.tryLogged(ctx, "cannot remove old history", func(ctx context.Context) error {
			n, err := d.Store.Prune(ctx, before, q.HistoryMax)
			if err == nil && n > 0 {
				d.log.Info("removed old history", "attempts", n)
			}
			return err
		})
		d.tryLogged(ctx, "cannot remove the contents of old entries", func(ctx context.Context) error {
			n, err := d.Store.Forget(ctx, now.Sub(before), now)
			if err == nil && n > 0 {
				d.log.Info("removed the contents of old entries", "entries", n)
			}
			return err
		})
		d.tryLogged(ctx, "cannot aggregate old traffic counts", func(ctx context.Context) error { return d.Store.PruneTraffic(ctx, now) })
		if wait.Sleep(ctx, pruneEvery) != nil {
			return nil
		}
	}
}

// Times of the renewal.
const (
	clockCheckEvery = time.Minute      // checks the time again, as somebody may set the clock
	renewAgain      = 10 * time.Minute // after a failure, on average
	renewRest       = 24 * time.Hour   // after a renewal, whatever this server's clock says
)

// renewCertificate renews this server's certificate at a random moment between 50 and 80 % of its life, so
// that nodes which joined together do not ask together. If the manager orders a new key, it does so
// at once.
func (d *daemonBase) renewCertificate(ctx context.Context) error {
	var current *x509.Certificate
	var at time.Time
	for {
		now := d.ctx.Now()
		if leaf := d.creds.Leaf(); current == nil || !leaf.Equal(current) {
			at = renewAt(leaf, current != nil, now)
			current = leaf
		}
		pause := at.Sub(now)
		early := d.IsManager() && now.Before(current.NotBefore) // signed while the clock was ahead: no node accepts it
		if pause <= 0 || early || d.isOld(current) {
			err := panics.Try(d.log, "certificate renewal", func() error { return d.renewNow(ctx) })
			if ctx.Err() != nil {
				return nil
			}
			if err == nil {
				continue
			}
			d.log.Warn("cannot renew the certificate", "expires", current.NotAfter, "error", err)
			pause = wait.Jitter(renewAgain)
		}
		if _, err := wait.For(ctx, d.renewal, min(pause, clockCheckEvery)); err != nil {
			return nil
		}
	}
}

// renewAt returns when to renew a certificate. If it was just renewed, that is renewRest from now at the
// earliest: on a server whose clock is far ahead of the manager's, each new certificate would be due at once.
func renewAt(leaf *x509.Certificate, renewed bool, now time.Time) time.Time {
	at := pki.RenewAt(leaf, rand.Float64())
	if rested := now.Add(renewRest); renewed && at.Before(rested) {
		return rested
	}
	return at
}

// renewNow gets a new certificate, and begins to use it.
func (d *daemonBase) renewNow(ctx context.Context) error {
	old := ""
	if order := d.oldKey.Load(); order != nil {
		old = *order
	}
	cert, err := d.Renew(ctx, d.ctx.Now, old)
	if err != nil {
		return err
	}
	d.log.Info("the certificate has been renewed", "serial", cert.SerialNumber.Text(16), "expires", cert.NotAfter, "new_key", pki.PinOf(cert) != pki.PinOf(d.creds.Leaf()))
	return d.readCertificate(ctx)
}

// isOld reports whether the manager has ordered this server to replace the key of the certificate.
func (d *daemonBase) isOld(leaf *x509.Certificate) bool {
	order := d.oldKey.Load()
	return order != nil && *order != "" && *order == pki.PinOf(leaf).String()
}

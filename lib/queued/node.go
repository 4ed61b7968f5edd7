package queued

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/replay"
	"iwx/lib/converge"
	"iwx/lib/converge/nfs"
	"iwx/lib/desired"
	"iwx/lib/lb/pulse"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/node/maintenance"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/site"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/suite"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// nodeDaemon is the daemon of a node.
type nodeDaemon struct {
	*daemonBase
	client    *api.Client
	runner    closingRunner
	replayer  *replay.Replayer
	fetcher   *replay.Fetcher
	reporter  *replay.Reporter
	mounts    *nfs.Watcher
	pulse     *pulse.Watcher
	sites     *inspection
	exit      *leaving
	pathTests *pathTests
	jobs      *cronJobs
	logs      *logs
	channel   *nodeChannel
	traffic   *traffic
	facts     *changingFacts
	mirrored  atomic.Pointer[cluster.MirrorStatus] // nil unless this node is the standby
	feedError atomic.Pointer[string]               // why the standby gets no copy of new mail; nil: it does
	survey    lastSurvey
	checked   lastCheck
	sentry    *sentry

	lateMail   atomic.Pointer[mail.Late]
	mailLimits atomic.Pointer[[]mail.Load] // see watchMailLimits
}

// closingRunner runs commands, and has to be closed.
type closingRunner interface {
	attempt.Runner
	io.Closer
}

// asNode returns the daemon of a node. The caller closes its runner.
func (d *daemonBase) asNode(c *cli.Context) (*nodeDaemon, error) {
	n := &nodeDaemon{daemonBase: d}
	var err error
	if n.client, err = d.ManagerClient(c, d.creds, c.Now); err != nil {
		return nil, err
	}
	d.turns.ask = n.client.Reload
	if n.runner, err = d.newRunner(); err != nil {
		return nil, err
	}
	facts, err := host.Read(d.Root)
	if err != nil {
		return nil, err
	}
	id := d.Identity
	instance := pki.NewID()
	program, _ := os.Executable() // without it, commands find the tools in the usual directories only
	resolver := &resolver{root: d.Root, node: id.Name, program: program}
	n.replayer = (&replay.Replayer{
		Journal: d.Store.Journal(id), Runner: n.runner, Spec: resolver.spec,
		Node: id.NodeID, Start: id.Start, Boot: facts.BootID, Version: suite.Version,
		Interval: func() time.Duration {
			return wait.Jitter(d.config.Load().Queue.RetryInterval)
		},
		Now: c.Now, Alive: d.watchdog.Worker("replay", stuckAfter).Alive, Log: d.log,
	}).Init()
	n.fetcher = &replay.Fetcher{
		Manager: n.client, Replayer: n.replayer, Contacts: d.Store, Profile: d.keeper, Instance: instance,
		Verify: func(p queue.Position, sig []byte) error {
			return pki.VerifyHead(id.LogKey, cluster.Head(id.ClusterID, p), sig)
		},
		PollWait: func() time.Duration { return d.config.Load().Queue.PollWait },
		Now:      c.Now, Log: d.log,
	}
	n.facts = &changingFacts{root: d.Root, log: d.log, changed: wait.NewSignal()}
	if id.Address.IsValid() {
		n.facts.given = []netip.Addr{id.Address}
	}
	n.facts.read()
	n.mounts = desired.NewWatcher(d.Store, c.Now, d.log)
	n.mounts.OnStale = d.keeper.Retry
	n.channel = &nodeChannel{node: n, instance: instance, answered: wait.NewSignal()}
	n.fetcher.Epoch = func(epoch uint64) {
		n.mounts.SetEpoch(epoch)
		n.channel.heard(epoch)
	}
	n.pulse = n.newPulse(instance)
	n.reporter = &replay.Reporter{
		Manager: n.client, Replayer: n.replayer, Profile: d.keeper, Mounts: n.mounts, Facts: n.facts, Instance: instance, Log: d.log,
	}
	n.sites = &inspection{nodeDaemon: n, wake: wait.NewSignal(), inspector: &desired.Inspector{
		Server: d.Server, Now: c.Now, Done: func() uint64 { return n.replayer.Status().Done },
	}}
	n.sites.report.Store(&site.Report{})
	n.exit = &leaving{node: n, ordered: make(chan struct{})}
	n.pathTests = &pathTests{node: n, wake: wait.NewSignal()}
	n.logs = &logs{nodeDaemon: n, wake: wait.NewSignal()}
	n.traffic = &traffic{daemonBase: d, to: func() uint64 { return n.replayer.Status().Epoch }, send: func(ctx context.Context, req *cluster.TrafficRequest) error {
		req.Instance = instance
		return n.client.Traffic(ctx, req)
	}}
	n.sentry = n.newSentry()
	n.reporter.Extend = n.extend
	if n.jobs, err = d.newJobs(func() bool { return n.hasBaseline() && converge.WorstMount(n.mounts.Health()) == nil }); err != nil {
		return nil, err
	}

	// Follow the orders that an earlier daemon has saved, except path tests and requests for logs.
	contact, err := d.Store.Contact(c)
	if err != nil {
		return nil, err
	}
	n.handle(contact.Orders)
	n.fetcher.Handle = func(orders cluster.Orders) {
		n.handle(orders)
		n.pathTests.handle(orders)
		n.logs.handle(orders)
	}
	return n, nil
}

// handle acts on the manager's orders to leave, to check the sites, and to replace the key.
func (n *nodeDaemon) handle(orders cluster.Orders) {
	n.exit.handle(orders)
	n.sites.handle(orders)

	// The order names the key to replace, so it has no effect once this server has another one.
	n.oldKey.Store(&orders.Rekey)
	if n.isOld(n.creds.Leaf()) {
		n.renewal.Set()
	}
}

// extend adds the reports of the daemon's parts to the node's status. It implements replay.Reporter's Extend.
func (n *nodeDaemon) extend(s *cluster.Status) {
	n.exit.extend(s)
	n.sites.extend(s)
	n.pathTests.extend(s)
	n.logs.extend(s)
	n.channel.extend(s)
	s.Mirror, s.Full, s.Failover = n.mirrored.Load(), n.FullDisks(), n.sentry.current()
	s.Reboot, s.OpenProxy = maintenance.Report(n.Paths), mailserver.ProxyIsOpen(n.Root)
	if late := n.lateMail.Load(); late != nil {
		s.LateMail = *late
	}
	if loads := n.mailLimits.Load(); loads != nil {
		s.MailLimits = *loads
	}
	if count := n.panics.Count(); count.Panics > 0 {
		s.Panics = &count
	}
}

// newRunner returns the runner of commands: as units if systemd is PID 1, else as children of this
// process. A server with a root directory of its own uses children too, since other servers on the
// machine have entries with the same numbers.
func (d *daemonBase) newRunner() (closingRunner, error) {
	libexec, err := host.LibexecDir()
	if err != nil {
		return nil, err
	}
	shim := filepath.Join(libexec, "iwx-attempt")
	if host.SystemdRunning() && !d.Sandboxed() {
		return attempt.NewUnit(d.Attempts, shim, systemd.NewTransient())
	}
	return attempt.NewChild(d.Attempts, shim)
}

// serve replays until the context ends, or the node has left its cluster.
func (n *nodeDaemon) serve() error {
	// The steps of a command follow each other. With more threads, waking them takes a fifth of the processor time.
	runtime.GOMAXPROCS(1)
	n.log.Info("replaying the queue", "version", suite.Version, "cluster", n.Identity.ClusterName, "node", n.Identity.Name,
		"manager", n.Identity.Manager, "mode", n.runner.Mode())
	daemon.Ready()
	n.fetcher.Jobs = n.jobs // not with --once: a lease has to be renewed
	n.channel.serving.Store(true)
	err := n.run(
		daemon.Member{Name: "replay", Run: n.replayer.Run},
		daemon.Member{Name: "fetch", Run: n.fetcher.Run},
		daemon.Member{Name: "report", Run: n.reporter.Run},
		daemon.Member{Name: "mounts", Run: n.mounts.Run},
		daemon.Member{Name: "self-test", Run: func(ctx context.Context) error { return n.testSelf(ctx, n.mounts.Health) }},
		daemon.Member{Name: "pulse", Run: n.pulse.Run},
		daemon.Member{Name: "sites", Run: n.sites.run},
		daemon.Member{Name: "readiness", Run: func(ctx context.Context) error { return n.reportReadiness(ctx, n.mounts.Health, n.hasBaseline) }},
		daemon.Member{Name: "wake", Run: n.wake},
		daemon.Member{Name: "tell", Run: n.showStatus},
		daemon.Member{Name: "path tests", Run: n.pathTests.run},
		daemon.Member{Name: "jobs", Run: n.jobs.run},
		daemon.Member{Name: "channel", Run: n.channel.run},
		daemon.Member{Name: "logs", Run: n.logs.run},
		daemon.Member{Name: "mail guard", Run: n.relayMailGuard},
		daemon.Member{Name: "mail limits", Run: n.watchMailLimits},
		daemon.Member{Name: "traffic", Run: func(ctx context.Context) error {
			if n.replayer.WaitLoaded(ctx) != nil { // then it knows the epoch
				return nil
			}
			return n.traffic.run(ctx)
		}},
		daemon.Member{Name: "facts", Run: n.facts.run},
		daemon.Member{Name: "mirror", Run: n.mirror},
		daemon.Member{Name: "replica", Run: n.resumeReplica},
		daemon.Member{Name: "new mail", Run: n.copyNewMail},
		daemon.Member{Name: "failover", Run: n.sentry.run},
		daemon.Member{Name: "fence test", Run: n.sentry.testFence},
		daemon.Member{Name: "alerts", Run: n.alerts().run},
		daemon.Member{Name: "leave", Run: n.exit.run},
	)
	if errors.Is(err, errLeft) {
		return n.exit.undoSetup()
	}
	return err
}

// wake handles pokes until ctx ends. A tool may have changed something, so it checks the profile again, and
// reads this server's certificate and the manager's addresses.
func (n *nodeDaemon) wake(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.waker.C:
			n.keeper.Retry()
			n.tryLogged(ctx, "cannot read this server's certificate", n.readCertificate)
			if id, err := n.Store.Identity(ctx); err == nil {
				n.client.SetManagers(id.ManagerAddresses())
			}
		}
	}
}

// hasBaseline reports whether the node has replayed the baseline.
func (n *nodeDaemon) hasBaseline() bool { return n.replayer.Status().Done+1 >= n.Identity.Start }

// statusEvery is the interval in which showStatus checks for changes.
const statusEvery = 2 * time.Second

// showStatus updates the line that systemctl status shows, until ctx ends. It also wakes the reporter after a
// panic, or when the list of full disks changes. In a new epoch it has deferred mail sent, since another
// server may be the manager.
func (n *nodeDaemon) showStatus(ctx context.Context) error {
	shown, panicCount, epoch := "", n.panics.Count().Panics, n.replayer.Status().Epoch
	var full []string
	for {
		if now := n.FullDisks(); !slices.Equal(now, full) {
			full = now
			n.replayer.WakeReporter()
		}
		if now := n.panics.Count().Panics; now != panicCount {
			panicCount = now
			n.replayer.WakeReporter()
		}
		s := n.replayer.Status()
		if s.Epoch != epoch {
			epoch = s.Epoch
			mailserver.Retry(ctx, n.Root)
		}
		text := fmt.Sprintf("node %s of %s: %s, %d of %d records done", n.Identity.Name, n.Identity.ClusterName, s.State, s.Done, s.Head)
		if s.Blocked != nil {
			text += fmt.Sprintf("; entry %d: %s", s.Blocked.Seq, s.Blocked.Error)
		}
		if text != shown {
			daemon.Status(text)
			shown = text
		}
		if wait.Sleep(ctx, statusEvery) != nil {
			return nil
		}
	}
}

// once implements --once: it fetches all entries, applies the profile, replays what is due, and reports the
// results. It fails unless the queue, the profile and the certificate are current. If the manager orders it,
// the node leaves the cluster instead.
func (n *nodeDaemon) once(c context.Context) error {
	ctx, cancel := context.WithCancel(c)
	defer cancel()
	n.reporter.Extend = func(s *cluster.Status) {
		n.extend(s)
		s.Once = true
	}
	replayed := make(chan error, 1)
	go func() {
		err := panics.Try(n.log, "replay", func() error { return n.replayer.RunDue(ctx) })
		if err != nil {
			cancel() // the fetcher cannot deliver any more
		}
		replayed <- err
	}()
	err := n.fetcher.Once(ctx)
	select {
	case <-n.exit.ordered:
		err = n.exit.leave(ctx)
		cancel()
		if err = errors.Join(err, <-replayed); err == nil {
			err = n.exit.undoSetup()
		}
		return err
	default:
	}
	if err != nil {
		cancel()
		return errors.Join(err, <-replayed)
	}
	var renewErr error // does not stop the rest: the old certificate is still valid
	if leaf := n.creds.Leaf(); n.isOld(leaf) || n.ctx.Now().After(pki.RenewAt(leaf, 0)) {
		renewErr = n.tryLogged(ctx, "cannot renew the certificate", n.renewNow)
	}
	n.keeper.Once(ctx)
	n.mounts.Once(ctx)
	if err := <-replayed; err != nil {
		return err
	}
	if err := n.limiter().Finish(ctx, desired.AfterInterval); err != nil {
		return err
	}
	n.sites.once(ctx)
	if err := n.reporter.Once(ctx); err != nil {
		return err
	}
	_ = n.tryLogged(ctx, "cannot count site requests", n.traffic.once) // the next run does
	if err := queueError(n.replayer.Status()); err != nil {
		return err
	}
	if renewErr != nil {
		return errors.Join(fault.New(fault.Unhealthy, "cannot renew the certificate: %w", renewErr), desired.Faults(n.keeper.Status()))
	}
	return desired.Faults(n.keeper.Status())
}

// queueError returns an error unless the queue is current.
func queueError(s cluster.Status) error {
	if s.State == cluster.StateCurrent {
		return nil
	}
	if s.Blocked == nil {
		return fault.New(fault.Unhealthy, "the queue is %s at entry %d of %d", s.State, s.Done, s.Head)
	}
	return fault.Hint(fault.New(fault.Unhealthy, "the queue is %s at entry %d: %s", s.State, s.Blocked.Seq, s.Blocked.Error),
		"iwx-queue show %d", s.Blocked.Seq)
}

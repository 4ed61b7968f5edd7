package queued

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/replay"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/lb/pulse"
	"iwx/lib/mail/mailserver"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/caches"
	"iwx/lib/ops/node/maintenance"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/sites/drift"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/ops/sites/upkeep"
	"iwx/lib/ops/sites/walmode"
	"iwx/lib/ops/takeover/mirror"
	"iwx/lib/ops/takeover/sentry"
	"iwx/lib/ops/users"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/suite"
	"iwx/lib/sys/wait"
)

// nodeDaemon is the daemon of a node. It holds the parts that take orders or add to the node's status.
type nodeDaemon struct {
	*daemonBase
	client    *api.Client
	runner    *attempt.Shims
	replayer  *replay.Replayer
	fetcher   *replay.Fetcher
	reporter  *replay.Reporter
	facts     *replay.FactWatcher
	pulse     *pulse.Watcher
	sites     *drift.Watcher
	users     *users.Keeper
	departure *setup.Departure
	jobs      *upkeep.CronJobs
	link      *channel.Link
	caches    *caches.Forwarder
	traffic   *logs.TrafficCounter
	requests  *walmode.Forwarder
	copier    *mirror.Copier
	drift     *tracked.DriftWatcher
	sentry    *sentry.Sentry
}

// asNode returns the daemon of a node. The caller closes its runner.
func (d *daemonBase) asNode(c *cli.Context) (*nodeDaemon, error) {
	n := &nodeDaemon{daemonBase: d}
	var err error
	if n.client, err = d.ManagerClient(c, d.certificate.Creds, c.Now); err != nil {
		return nil, err
	}
	d.reloader.Turns.Ask = n.client.Reload
	if n.runner, err = replay.NewRunner(d.Paths); err != nil {
		return nil, err
	}
	facts, err := host.Read(d.Root)
	if err != nil {
		return nil, err
	}
	id := d.Identity
	instance := pki.NewID()
	n.replayer = (&replay.Replayer{
		Journal: d.Store.Journal(id), Runner: n.runner, Spec: d.resolver().Spec,
		Node: id.NodeID, Start: id.Start, Boot: facts.BootID, Version: suite.Version,
		Interval: func() time.Duration {
			return wait.Jitter(d.LatestConfig().Queue.RetryInterval)
		},
		Now: c.Now, Alive: d.watchdog.Worker("replay", stuckAfter).Alive, Log: d.log,
	}).Init()
	n.fetcher = &replay.Fetcher{
		Manager: n.client, Replayer: n.replayer, Contacts: d.Store, Profile: d.keeper, Instance: instance,
		Verify: func(p queue.Position, sig []byte) error {
			return pki.VerifyHead(id.LogKey, cluster.Head(id.ClusterID, p), sig)
		},
		PollWait: func() time.Duration { return d.LatestConfig().Queue.PollWait },
		Now:      c.Now, Log: d.log,
	}
	s, log, changed := d.Server, d.log, n.replayer.WakeReporter
	n.facts = replay.WatchFacts(d.Root, id.Address, log)
	n.mounts.OnStale = d.keeper.Retry
	n.link = channel.NewLink(channel.Node{TLS: pki.NodeChannel(id.LogKey, d.certificate.Creds), Log: log},
		func(ctx context.Context) (io.ReadWriteCloser, error) { return n.client.Channel(ctx, instance) })
	tunnel := channel.NewTunnel(pki.NodeChannel(id.LogKey, d.certificate.Creds),
		func(ctx context.Context) (io.ReadWriteCloser, error) { return n.client.Tunnel(ctx, instance) })
	n.caches = &caches.Forwarder{Lifetime: c, Log: log, Tunnel: tunnel, Profile: d.keeper.Desired}
	n.requests = &walmode.Forwarder{Paths: d.Paths, Log: log, Tunnel: tunnel}
	_ = daemon.Try(c, log, "cannot leave sites to the manager", func(context.Context) error { return walmode.RunElsewhere(d.Paths) })
	n.fetcher.Epoch = func(epoch uint64) {
		n.mounts.SetEpoch(epoch)
		n.link.Heard(epoch)
		tunnel.Heard(epoch)
	}
	exit := &balancer.Exit{}
	d.guard.Pools, d.guard.Changed = exit, changed
	n.pulse = balancer.NodePulse(s, d.keeper, n.client, instance, exit)
	n.pulse.Log, n.pulse.Alive, n.pulse.SelfTest = log, d.watchdog.Worker("pulse", stuckAfter).Alive, d.selfTest.Latest
	n.reporter = &replay.Reporter{
		Manager: n.client, Replayer: n.replayer, Profile: d.keeper, Mounts: n.mounts, Facts: n.facts, Instance: instance, Log: d.log,
	}
	n.sites = (&drift.Watcher{Server: s, Log: log, Replayer: n.replayer, Mounts: n.mounts.Health}).Init()
	n.traffic = &logs.TrafficCounter{Server: s, To: func() uint64 { return n.replayer.Status().Epoch }, Send: func(ctx context.Context, req *cluster.TrafficRequest) error {
		req.Instance = instance
		return n.client.Traffic(ctx, req)
	}}
	n.users = &users.Keeper{Server: s, Status: n.replayer.Status, Changed: changed}
	n.departure = &setup.Departure{Server: s, Log: log, Client: n.client, Keeper: d.keeper, Replayer: n.replayer, Reporter: n.reporter,
		CountRequests: n.traffic.Count, StopUsers: n.users.Stop, Ordered: make(chan struct{})}
	s.Board.Changed = changed
	n.copier = &mirror.Copier{Server: s, Log: log, Client: n.client, Keeper: d.keeper, Replayer: n.replayer}
	n.sentry = (&sentry.Sentry{Server: s, Log: log, Keeper: d.keeper, Changed: changed}).Init()
	n.drift = &tracked.DriftWatcher{Server: s, Status: n.replayer.Status, Changed: changed}
	n.reporter.Extend = n.extend
	if n.jobs, err = upkeep.NewCronJobs(s, log, func() bool { return n.hasBaseline() && converge.WorstMount(n.mounts.Health()) == nil }); err != nil {
		return nil, err
	}

	// Follow the orders that an earlier daemon has saved.
	contact, err := d.Store.Contact(c)
	if err != nil {
		return nil, err
	}
	n.handle(contact.Orders)
	n.fetcher.Handle = n.handle
	return n, nil
}

// handle acts on the manager's orders to leave and to replace the key.
func (n *nodeDaemon) handle(orders cluster.Orders) {
	n.departure.Handle(orders)
	n.certificate.Handle(orders)
}

// extend adds the reports of the daemon's parts to the node's status. It implements replay.Reporter's Extend.
func (n *nodeDaemon) extend(s *cluster.Status) {
	n.departure.Extend(s)
	n.sites.Extend(s)
	s.Users, s.Skips = n.users.Count(), n.drift.Skips()
	s.Mirror, s.Failover, s.Reboot = n.copier.Status(), n.sentry.Report(), maintenance.Report(n.Paths)
	s.Conditions = condition.List(n.Board.Conditions()).Bounded()
}

// nodeGrace is the time that the goroutines of a node's daemon have to end. A goroutine that reads the share
// of a lost manager hangs, and in a promotion visitors wait for the standby's daemon to end.
const nodeGrace = 3 * time.Second

// serve replays until the context ends, or the node has left its cluster.
func (n *nodeDaemon) serve() error {
	// The steps of a command follow each other. With more threads, waking them takes a fifth of the processor time.
	runtime.GOMAXPROCS(1)
	n.log.Info("replaying the queue", "version", suite.Version, "cluster", n.Identity.ClusterName, "node", n.Identity.Name,
		"manager", n.Identity.Manager, "mode", n.runner.Mode())
	daemon.Ready()
	n.fetcher.Jobs = n.jobs // not with --once: a lease has to be renewed
	err := daemon.RunWithin(n.ctx, n.log, nodeGrace, n.recorded(n.duties())...)
	if errors.Is(err, setup.ErrLeft) {
		return n.departure.UndoSetup(n.ctx)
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
			daemon.Try(ctx, n.log, "cannot read this server's certificate", n.certificate.Reload)
			if id, err := n.Store.Identity(ctx); err == nil {
				n.client.SetManagers(id.ManagerAddresses())
			}
		}
	}
}

// hasBaseline reports whether the node has replayed the baseline.
func (n *nodeDaemon) hasBaseline() bool {
	status, start := n.replayer.Status(), n.Identity.Start
	if status.Done+1 != start || status.Head < start {
		return status.Done+1 >= start
	}
	isArriving, err := n.Store.HasArrival(n.ctx, start)
	return err == nil && !isArriving
}

// statusEvery is the interval in which showStatus checks for changes.
const statusEvery = 2 * time.Second

// showStatus updates the line that systemctl status shows, until ctx ends. In a new epoch it has deferred mail sent, since
// another server may be the manager.
func (n *nodeDaemon) showStatus(ctx context.Context) error {
	shown, epoch := "", n.replayer.Status().Epoch
	for {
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
		if wait.Sleep(ctx, wait.Beat(statusEvery)) != nil {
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
	case <-n.departure.Ordered:
		err = n.departure.Leave(ctx)
		cancel()
		if err = errors.Join(err, <-replayed); err == nil {
			err = n.departure.UndoSetup(n.ctx)
		}
		return err
	default:
	}
	if err != nil {
		cancel()
		return errors.Join(err, <-replayed)
	}
	// A failure does not stop the rest, since the old certificate is still valid.
	renewErr := daemon.Try(ctx, n.log, "cannot renew the certificate", n.certificate.Once)
	n.keeper.Once(ctx)
	n.mounts.Once(ctx)
	if err := <-replayed; err != nil {
		return err
	}
	if err := n.reloader.Limiter().Finish(ctx, reload.AfterInterval); err != nil {
		return err
	}
	n.sites.Once(ctx)
	n.watchOnce(ctx, n.watchers())
	if err := n.reporter.Once(ctx); err != nil {
		return err
	}
	_ = daemon.Try(ctx, n.log, "cannot count site requests", n.traffic.Count) // the next run does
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

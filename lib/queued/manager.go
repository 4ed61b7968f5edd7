package queued

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"runtime/debug"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/prereq"
	"iwx/lib/cluster/standby"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/local/front"
	"iwx/lib/mail/guard"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/ops/sites/upkeep"
	"iwx/lib/ops/sites/walmode"
	"iwx/lib/ops/takeover"
	"iwx/lib/ops/takeover/handover"
	"iwx/lib/ops/takeover/mirror"
	"iwx/lib/ops/users"
	"iwx/lib/site/job"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/suite"
	"iwx/lib/sys/wait"
)

// Times of the manager's daemon.
const (
	pollEvery  = time.Second     // reads the state, in case a poke was lost
	sweepEvery = 2 * time.Second // finds unreachable nodes
	stuckAfter = 30 * time.Second
)

// managerDaemon is the daemon of the cluster manager. It holds the parts that start-up or several duties use.
type managerDaemon struct {
	*daemonBase
	rules    *cluster.Manager
	profiles *desired.Profiles
	role     *handover.Role
	lookout  *handover.Lookout
	shares   *mirror.Shares
	backup   *setup.EarlyBackup
	pools    *balancer.RollingPools
	jobs     *upkeep.CronJobs
	renewer  *upkeep.Renewer
	routes   *maildns.Watcher
	traffic  *logs.TrafficCounter
	front    *front.Supervisor
	hub      *channel.Hub
	worker   *daemon.Worker
	served   *local.Served
	status   string // last sent to systemd
}

// managerHeapPercent replaces heapPercent on the manager, whose daemon has more work: this costs a
// few MiB of memory, and saves a tenth of the processor time.
const managerHeapPercent = 200

// compareLimit is the time limit for comparing all accounts of a joining node.
const compareLimit = 10 * time.Second

// newRules returns what answers the nodes' requests. asManager connects it to the duties.
func (d *daemonBase) newRules(c *cli.Context) (*cluster.Manager, error) {
	keys := pki.Store{Dir: d.PKI}
	ca, err := keys.CA()
	if err != nil {
		return nil, err
	}
	logKey, err := keys.LogKey()
	if err != nil {
		return nil, err
	}
	var given []netip.Addr // with a root directory of its own, the addresses from the setup
	if d.Sandboxed() {
		given = append(given, d.Identity.Address)
		for _, at := range d.Identity.ManagerAddresses() {
			given = append(given, at.Addr())
		}
	}
	facts := func() (host.Facts, error) { return host.Read(d.Root, given...) }
	if _, err := facts(); err != nil {
		return nil, err
	}
	rules := &cluster.Manager{
		Store: d.Store, Signer: &cluster.Keys{CA: ca, Log: logKey, Cluster: d.Identity.ClusterID, Now: c.Now},
		Identity: d.Identity, Facts: facts,
		Version: suite.Version, Now: c.Now, Log: d.log,
		Pulse: balancer.ForwardPulse(d.Server, d.log), OpenBackup: d.Shelf().Open,
		SiteCertificate: d.Store.SiteCertificate, MailDirectory: d.Store.Mail,
		ReadSecrets: receive.Source{Server: d.Server}.Secrets, ReadContents: receive.Source{Server: d.Server}.Contents,
	}
	rules.Health.Store(&takeover.OpenMonitor(d.Server).Health)
	rules.Guard = &guard.Service{Now: c.Now, Log: d.log, IsNode: rules.MemberAt, WebmailKey: func() string { return d.LatestConfig().Mail.WebmailKey }}
	if !d.Sandboxed() { // with another root, the machine's accounts belong to another server
		rules.Known = func(ctx context.Context, here, there []host.User) ([]host.User, error) {
			return host.Known(ctx, here, there, compareLimit)
		}
	}
	rules.Shares = func() []string { return d.LatestConfig().Storage.Paths() }
	rules.CheckUsers = func(ctx context.Context, req *cluster.JoinRequest) (*prereq.Check, error) {
		return users.CheckJoin(ctx, d.Server, req)
	}
	rules.Uses = func(ctx context.Context) prereq.Usage { return feature.InUseBy(ctx, d.Store, d.LatestConfig()) }
	return rules, nil
}

// asManager returns the daemon of the manager.
func (d *daemonBase) asManager(c *cli.Context) (*managerDaemon, error) {
	debug.SetGCPercent(managerHeapPercent)
	rules, err := d.newRules(c)
	if err != nil {
		return nil, err
	}
	m, s, log := &managerDaemon{daemonBase: d, rules: rules}, d.Server, d.log
	began := uint64(c.Now().UnixMilli())
	m.traffic = &logs.TrafficCounter{Server: s, To: func() uint64 { return began }, Send: func(ctx context.Context, req *cluster.TrafficRequest) error {
		return s.Store.SaveTraffic(ctx, "", c.Now(), req)
	}}
	m.profiles = &desired.Profiles{Lifetime: c, Server: s, Rules: rules, Keeper: d.keeper}
	m.role = &handover.Role{Lifetime: c, Server: s, Log: log, Rules: rules, Profiles: m.profiles, Tool: d.toolCommand, CountRequests: m.traffic.Count}
	d.guard.Switching = func() bool { return m.role.CheckServing() != nil }
	m.lookout = &handover.Lookout{Server: s, Log: log, Rules: rules, Role: m.role}
	m.shares = &mirror.Shares{Server: s, Log: log, Cluster: m.profiles.Last}
	m.backup = &setup.EarlyBackup{Server: s, Log: log, Due: wait.NewSignal()}
	m.pools = &balancer.RollingPools{Server: s, Log: log, Rules: rules, Watchdog: d.watchdog}
	m.renewer = &upkeep.Renewer{Server: s, Log: log, Tool: d.toolCommand, Changed: wait.NewSignal()}
	m.routes = maildns.NewWatcher(s, log, m.profiles.Last, m.role.Switching)
	m.front = &front.Supervisor{Server: s, Log: log, Level: d.level, Rules: rules, Certificate: d.certificate, Tool: d.toolCommand}
	source := &mirror.Source{Lifetime: c, Server: s, Log: log, Members: rules.Members, Profiles: m.profiles, Role: m.role, Shares: m.shares, NewKey: m.backup.Due.Set}
	rules.Profiles, rules.Mirror, rules.Balancer = m.profiles.OfNodes, source.Serve, m.pools
	d.reloader.Turns.Ask = func(ctx context.Context, req *cluster.ReloadRequest) (*cluster.ReloadAnswer, error) {
		return rules.Reload(ctx, "", req)
	}
	if m.hub, err = channel.NewHub(rules, log); err != nil {
		return nil, err
	}
	rules.Channel = func(node string, tunnel bool) (*os.File, error) {
		if tunnel {
			return m.openTunnel(c, node)
		}
		return standby.Converse(c, log, "a node's channel", func(conn *os.File) error { return m.hub.Attach(c, node, conn) })
	}
	if m.jobs, err = upkeep.NewCronJobs(s, log, func() bool { return m.role.CheckServing() == nil }); err != nil {
		return nil, err
	}

	// The manager decides which server runs the jobs of sites, and runs them while no node can.
	rules.Jobs = &cluster.Jobs{Here: m.jobs.Ready, Save: func(server string, lease time.Duration) error {
		return job.Lease{Server: server, Until: job.Clock() + lease}.Write(d.JobServer)
	}}
	rules.Jobs.Resume(job.ReadLease(d.JobServer).Server, c.Now())
	return m, nil
}

// serve runs the manager's daemon until ctx ends. It first undoes a switch that an earlier daemon has left
// unfinished, and fails if another manager has replaced this one.
func (m *managerDaemon) serve(ctx context.Context) error {
	if err := handover.ResumeTakeover(ctx, m.Server); err != nil {
		return err
	}
	if err := m.rules.Refresh(ctx); err != nil {
		return err
	}
	if err := m.lookout.AwaitClearance(ctx, m.watchdog); err != nil {
		return err
	}
	if err := m.rules.Successor().Err(fault.Unhealthy); err != nil {
		return err
	}
	if successor, err := m.Store.Successor(ctx); err == nil && successor.Switching() {
		m.role.Undo()
	}
	_ = daemon.Try(ctx, m.log, "cannot take over the sites that run only on the manager", func(context.Context) error {
		return walmode.RunHere(m.Paths)
	})

	// Open the listening sockets for iwx-api, which runs as a user of its own.
	err := m.front.Init(ctx)
	if err != nil {
		return err
	}
	defer m.front.Close()
	if err := m.front.Publish(ctx); err != nil {
		return err
	}
	if m.served, err = local.OpenServed(m.Paths); err != nil {
		return err
	}
	defer m.served.Close()
	m.worker = m.watchdog.Worker("watch", stuckAfter)
	m.log.Info("serving the cluster", "version", suite.Version, "cluster", m.Identity.ClusterName, "address", m.Identity.Manager)
	m.showStatus()
	if err := m.served.Write(m.rules.Head()); err != nil {
		return err
	}
	_ = daemon.Try(ctx, m.log, "cannot build the manager's own profile", m.profiles.UpdateOwn) // the next poll tries again
	daemon.Ready()
	return daemon.Run(m.ctx, m.log, m.recorded(m.duties())...)
}

// watch is the manager's main loop. When a tool pokes the daemon, or a poll finds that the state has changed,
// it refreshes the rules and calls applyChange. It also marks silent nodes as unreachable. It fails, which
// ends the daemon, if this manager was replaced or the state went back to an older one.
func (m *managerDaemon) watch(ctx context.Context) error {
	version, err := m.Store.Watch(ctx)
	if err != nil {
		return err
	}
	defer version.Close()
	poll, sweep := time.NewTimer(pollEvery), time.NewTimer(sweepEvery)
	defer poll.Stop()
	defer sweep.Stop()
	tries := wait.Backoff{First: pollEvery, Max: 20 * time.Second}
	recorder := &setup.ChangeRecorder{Server: m.Server}
	var seen int64   // the version of the state that the rules have
	pending := false // applyChange has not succeeded since the last change
	for {
		m.worker.Alive()
		if err := m.role.Successor().Err(fault.Unhealthy); err != nil && !m.role.Switching() {
			return err // ends the daemon, which is not started again with this exit code
		}
		poked := true
		select {
		case <-ctx.Done():
			return nil
		case <-sweep.C:
			_ = daemon.Round(ctx, m.log, "cannot record which nodes are not responding", m.rules.Sweep)
			m.Board.Set("silent nodes", m.rules.UnsavedSilences())
			sweep.Reset(wait.Beat(sweepEvery))
			continue
		case <-m.waker.C:
		case <-poll.C:
			poked = false
		}
		if m.role.Switching() {
			// Do not refresh the rules during a switch. They tell nodes to try again soon; those of a
			// replaced manager would make them wait half a minute before they find the new one.
			poll.Reset(pollEvery)
			continue
		}
		began := m.ctx.Now()
		err := daemon.Round(ctx, m.log, "cannot read the state", func(ctx context.Context) error {
			current := int64(0) // unknown: the next poll reads the state again
			if !poked {
				var err error
				if current, err = version.Read(ctx); err != nil || current == seen {
					return err
				}
			}
			_ = daemon.Round(ctx, m.log, "cannot record the state in the log", recorder.Record) // before the nodes get the new entries
			if err := m.rules.Refresh(ctx); err != nil {
				return err
			}
			seen, pending = current, true
			return nil
		})
		if err == nil && pending {
			err = daemon.Round(ctx, m.log, "cannot apply a state change", m.applyChange)
			pending = err != nil
		}
		if errors.Is(err, cluster.ErrWentBack) {
			return err // the data in memory belongs to another state
		}
		if took := m.ctx.Now().Sub(began); err != nil {
			poll.Reset(tries.Failed(took))
		} else {
			tries.Reset()
			poll.Reset(wait.PollInterval(wait.Beat(pollEvery), took))
		}
	}
}

// applyChange brings the daemon up to date after a change of the state.
func (m *managerDaemon) applyChange(ctx context.Context) error {
	m.showStatus()
	m.gate.Notify()
	m.renewer.Changed.Set()
	m.routes.Notice()
	return errors.Join(m.served.Write(m.rules.Head()), m.finishMove(ctx), m.profiles.UpdateOwn(ctx), m.certificate.Reload(ctx))
}

// showStatus sets the line that systemctl status shows.
func (m *managerDaemon) showStatus() {
	text := fmt.Sprintf("manager of %s: %s, %s", m.Identity.ClusterName,
		human.Count(len(m.rules.Members()), "node", "nodes"), human.Count(m.rules.Head().Seq, "record", "records"))
	if text != m.status {
		daemon.Status(text)
		m.status = text
	}
}

// finishMove has the API listen at the manager's present addresses. If the quorum IP is moving, it ends the
// move when every node knows the new address.
func (m *managerDaemon) finishMove(ctx context.Context) error {
	id := m.rules.CurrentIdentity()
	if err := m.front.Publish(ctx); err != nil || !id.Moving() {
		return err // the old address is served until the new one is
	}
	return m.profiles.FinishMove(ctx, id, m.log)
}

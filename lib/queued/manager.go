package queued

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	"iwx/lib/mail/guard"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/balancer/control"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/ops/takeover"
	"iwx/lib/queue"
	"iwx/lib/site/job"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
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

// retryWaits are the waits after a failed read of the state.
func retryWaits() wait.Backoff { return wait.Backoff{First: pollEvery, Max: 20 * time.Second} }

// managerDaemon is the daemon of the cluster manager.
type managerDaemon struct {
	*daemonBase
	ca     *x509.Certificate
	rules  *cluster.Manager
	pools  *pools
	jobs   *cronJobs
	worker *daemon.Worker
	front  *front
	hub    *channel.Hub
	read   atomic.Pointer[desired.Cluster] // the source of the last profiles; nil after an error
	status string                          // last sent to systemd
	served *local.Served

	traffic *traffic

	recorded    *conf.Config // the settings that were last recorded; nil until changes are
	recordedFor string       // the standby's recipient, to which their key is encrypted too

	sites wait.Signal // set when the certificates of sites may have changed

	backupDue wait.Signal // set when a new standby needs a backup that it can open
	merging   sync.Mutex  // held during a merge of the replaced manager's files
	handing   sync.Mutex  // held while a switch or its rehearsal uses switchBackup

	switching atomic.Bool                              // a planned switch is running, or being undone
	released  atomic.Pointer[func(converge.Item) bool] // selects the items of the profile that the switch has taken back

	journals       journals
	beforeMailCopy atomic.Pointer[func() error]      // stops mail, once; nil outside a switch
	ended          atomic.Pointer[cluster.Successor] // set when the standby has taken over
}

// managerHeapPercent replaces heapPercent on the manager, whose daemon has more work: this costs a
// few MiB of memory, and saves a tenth of the processor time.
const managerHeapPercent = 200

// compareLimit is the time limit for comparing all accounts of a joining node.
const compareLimit = 10 * time.Second

// asManager returns the daemon of the manager.
func (d *daemonBase) asManager(c *cli.Context) (*managerDaemon, error) {
	debug.SetGCPercent(managerHeapPercent)
	m := &managerDaemon{daemonBase: d, sites: wait.NewSignal(), backupDue: wait.NewSignal()}
	ca, err := m.keys.CA()
	if err != nil {
		return nil, err
	}
	logKey, err := m.keys.LogKey()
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
	m.ca = ca.Cert
	m.rules = &cluster.Manager{
		Store: d.Store, Signer: &cluster.Keys{CA: ca, Log: logKey, Cluster: d.Identity.ClusterID, Now: c.Now},
		Identity: d.Identity, Facts: facts,
		Version: suite.Version, Now: c.Now, Log: d.log,
		Profiles: m.profiles, OpenBackup: desired.Shelf(d.Server).Open,
		SiteCertificate: d.Store.SiteCertificate, MailDirectory: d.Store.Mail, Mirror: m.mirror,
	}
	m.rules.Health.Store(&takeover.OpenMonitor(d.Server).Health)
	m.rules.Guard = &guard.Service{Now: c.Now, Log: d.log, IsNode: m.rules.MemberAt, WebmailKey: func() string { return d.config.Load().Mail.WebmailKey }}

	// Pass the state of a node's listening sockets on to iwx-lb daemon, if that runs. That delays the
	// node's request a little. The node repeats it in seconds.
	m.rules.Pulse = func(ctx context.Context, id string, p health.Pulse) cluster.PulseAnswer {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		out, err := control.SendPulse(ctx, m.Balance, control.Pulse{Server: id, Pulse: p})
		if err != nil && fault.CodeOf(err) != fault.Busy {
			m.log.Warn("cannot forward a node's report of its listening sockets", "node", id, "error", err)
		}
		return cluster.PulseAnswer{Out: out}
	}
	if !d.Sandboxed() { // with another root, the machine's accounts belong to another server
		m.rules.Known = func(ctx context.Context, here, there []host.User) ([]host.User, error) {
			return host.Known(ctx, here, there, compareLimit)
		}
	}
	m.rules.Features = func(ctx context.Context) ([]string, error) { return feature.Enabled(ctx, m.Store) }
	d.turns.ask = func(ctx context.Context, req *cluster.ReloadRequest) (*cluster.ReloadAnswer, error) {
		return m.rules.Reload(ctx, "", req)
	}
	if m.hub, err = m.newHub(); err != nil {
		return nil, err
	}
	m.pools = &pools{manager: m}
	m.rules.Balancer = m.pools
	if m.jobs, err = d.newJobs(func() bool { return !m.switching.Load() }); err != nil {
		return nil, err
	}

	// The manager decides which server runs the jobs of sites, and runs them while no node can.
	m.rules.Jobs = &cluster.Jobs{Here: m.jobs.Ready, Save: func(server string, lease time.Duration) error {
		return job.Lease{Server: server, Until: job.Clock() + lease}.Write(d.JobServer)
	}}
	m.rules.Jobs.Resume(job.ReadLease(d.JobServer).Server, c.Now())
	return m, nil
}

// serve runs the manager's daemon until ctx ends. It first undoes a switch that an earlier daemon has left
// unfinished, and fails if another manager has replaced this one.
func (m *managerDaemon) serve(ctx context.Context) error {
	if err := m.resumeTakeover(ctx); err != nil {
		return err
	}
	if err := m.rules.Refresh(ctx); err != nil {
		return err
	}
	if err := m.awaitClearance(ctx); err != nil {
		return err
	}
	if err := m.rules.Successor().Err(fault.Unhealthy); err != nil {
		return err
	}
	if successor, err := m.Store.Successor(ctx); err == nil && successor.Switching() {
		m.undoSwitch()
	}

	// Open the listening sockets for iwx-api, which runs as a user of its own.
	taken, err := m.Store.Takeover(ctx)
	if err != nil {
		return err
	}
	m.front = &front{manager: m, promoted: taken != nil && taken.Node != "", listens: make(chan struct{}), open: map[netip.AddrPort]*net.TCPListener{}}
	m.front.backend = &api.Backend{Rules: m.rules, CA: m.ca, Users: []uint32{uint32(os.Geteuid())}, Now: m.ctx.Now, Log: m.log}
	if !m.Sandboxed() {
		user, err := host.LookupUser(ctx, frontUser)
		if err != nil {
			return fault.Hint(err, "create the user: systemd-sysusers iwx.conf")
		}
		m.front.user = &user
		m.front.backend.Users = append(m.front.backend.Users, user.UID)
	}
	defer m.front.close()
	if err := m.front.publish(ctx); err != nil {
		return err
	}
	if m.served, err = local.OpenServed(m.Paths); err != nil {
		return err
	}
	defer m.served.Close()
	m.worker = m.watchdog.Worker("watch", stuckAfter)
	m.log.Info("serving the cluster", "version", suite.Version, "cluster", m.Identity.ClusterName, "address", m.Identity.Manager)
	m.showStatus(ctx)
	if err := m.served.Write(m.rules.Head()); err != nil {
		return err
	}
	_ = m.tryLogged(ctx, "cannot build the manager's own profile", m.updateProfile) // the next poll tries again
	daemon.Ready()
	mounts := desired.NewWatcher(m.Store, m.ctx.Now, m.log)
	began := uint64(m.ctx.Now().UnixMilli())
	m.traffic = &traffic{daemonBase: m.daemonBase, to: func() uint64 { return began }, send: func(ctx context.Context, req *cluster.TrafficRequest) error {
		return m.Store.SaveTraffic(ctx, "", m.ctx.Now(), req)
	}}
	return m.run(
		daemon.Member{Name: "api", Run: m.front.serve},
		daemon.Member{Name: "iwx-api", Run: m.front.run},
		daemon.Member{Name: "channels", Run: m.serveChannels},
		daemon.Member{Name: "purge relay", Run: m.relayPurges},
		daemon.Member{Name: "bans", Run: m.expireBans},
		daemon.Member{Name: "members", Run: m.front.follow},
		daemon.Member{Name: "watch", Run: m.watch},
		daemon.Member{Name: "database accounts", Run: m.admitNodes},
		daemon.Member{Name: "query limit", Run: m.limitQueries},
		daemon.Member{Name: "pools", Run: m.pools.run},
		daemon.Member{Name: "jobs", Run: m.jobs.run},
		daemon.Member{Name: "mail guard", Run: func(ctx context.Context) error { return mailserver.RunGuard(ctx, m.Root, m.rules.Guard) }},
		daemon.Member{Name: "lease", Run: func(ctx context.Context) error { return m.jobs.renew(ctx, m.rules) }},
		daemon.Member{Name: "mounts", Run: mounts.Run},
		daemon.Member{Name: "certificates", Run: m.renewDueCertificates},
		daemon.Member{Name: "DS records", Run: m.watchParents},
		daemon.Member{Name: "site cleanup", Run: m.tidySites},
		daemon.Member{Name: "traffic", Run: m.traffic.run},
		daemon.Member{Name: "disk usage", Run: m.measureDisk},
		daemon.Member{Name: "changes", Run: m.watchShares},
		daemon.Member{Name: "flush", Run: m.flushShares},
		daemon.Member{Name: "lock grace", Run: m.watchLockGrace},
		daemon.Member{Name: "first backup", Run: m.firstBackup},
		daemon.Member{Name: "another manager", Run: m.watchReplaced},
		daemon.Member{Name: "primary", Run: m.keepPrimary},
		daemon.Member{Name: "health", Run: m.monitor},
		daemon.Member{Name: "shutdown", Run: m.announceShutdown},
		daemon.Member{Name: "alerts", Run: m.alerts().run},
		daemon.Member{Name: "self-test", Run: func(ctx context.Context) error { return m.testSelf(ctx, mounts.Health) }},
		daemon.Member{Name: "self-test page", Run: m.publishSelfTest},
		daemon.Member{Name: "readiness", Run: func(ctx context.Context) error { return m.reportReadiness(ctx, mounts.Health, nil) }},
	)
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
	poll, sweep := time.NewTimer(pollEvery), time.NewTicker(sweepEvery)
	defer poll.Stop()
	defer sweep.Stop()
	tries := retryWaits()
	var seen int64   // the version of the state that the rules have
	pending := false // applyChange has not succeeded since the last change
	for {
		m.worker.Alive()
		if err := cmp.Or(m.ended.Load(), m.rules.Successor()).Err(fault.Unhealthy); err != nil && !m.switching.Load() {
			return err // ends the daemon, which is not started again with this exit code
		}
		poked := true
		select {
		case <-ctx.Done():
			return nil
		case <-sweep.C:
			_ = m.tryLogged(ctx, "cannot record which nodes are not responding", m.rules.Sweep)
			continue
		case <-m.waker.C:
		case <-poll.C:
			poked = false
		}
		if m.switching.Load() {
			// Do not refresh the rules during a switch. They tell nodes to try again soon; those of a
			// replaced manager would make them wait half a minute before they find the new one.
			poll.Reset(pollEvery)
			continue
		}
		began := m.ctx.Now()
		err := m.tryLogged(ctx, "cannot read the state", func(ctx context.Context) error {
			current := int64(0) // unknown: the next poll reads the state again
			if !poked {
				var err error
				if current, err = version.Read(ctx); err != nil || current == seen {
					return err
				}
			}
			_ = m.tryLogged(ctx, "cannot record the state in the log", m.recordChanges) // before the nodes get the new entries
			if err := m.rules.Refresh(ctx); err != nil {
				return err
			}
			seen, pending = current, true
			return nil
		})
		if err == nil && pending {
			err = m.tryLogged(ctx, "cannot apply a state change", m.applyChange)
			pending = err != nil
		}
		if errors.Is(err, cluster.ErrWentBack) {
			return err // the data in memory belongs to another state
		}
		if took := m.ctx.Now().Sub(began); err != nil {
			poll.Reset(tries.Failed(took))
		} else {
			tries.Reset()
			poll.Reset(wait.PollInterval(pollEvery, took))
		}
	}
}

// applyChange brings the daemon up to date after a change of the state.
func (m *managerDaemon) applyChange(ctx context.Context) error {
	m.showStatus(ctx)
	m.sites.Set()
	return errors.Join(m.served.Write(m.rules.Head()), m.finishMove(ctx), m.updateProfile(ctx), m.readCertificate(ctx))
}

// recordChanges writes changes of the state and of iwx.toml to the log, from which a restored manager gets
// them back. They are encrypted with a key that the recovery key and the standby can unseal.
func (m *managerDaemon) recordChanges(ctx context.Context) error {
	config := m.config.Load()
	standby, err := m.Store.Standby(ctx)
	if err != nil {
		return err
	}
	if config == m.recorded && standby.Recipient == m.recordedFor {
		return m.Store.RecordState(ctx)
	}
	if m.Store.MayAppend(ctx) != nil {
		return nil // wait: iwx-queue recover may still bring back the former key, and later settings
	}
	text, err := os.ReadFile(m.Paths.Config)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = m.Store.SaveSettings(ctx, string(text))
	}
	if err != nil {
		return err
	}

	// Make a new key at first, and when the standby changes, so that a former one cannot read later changes.
	recording, err := m.Store.RecordsChanges(ctx)
	if err != nil {
		return err
	}
	recipient, err := m.Store.ChangesFor(ctx)
	if err != nil {
		return err
	}
	if !recording || recipient != standby.Recipient {
		key := make([]byte, queue.DataKeySize)
		rand.Read(key)
		sealed, err := statebackup.Seal(m.Identity.Recovery+" "+standby.Recipient, key)
		if err != nil {
			return err
		}
		if err := m.Store.BeginChanges(ctx, key, sealed, standby.Recipient); err != nil {
			return err
		}
	}
	m.recorded, m.recordedFor = config, standby.Recipient
	return m.Store.RecordState(ctx)
}

// showStatus sets the line that systemctl status shows.
func (m *managerDaemon) showStatus(ctx context.Context) {
	text := fmt.Sprintf("manager of %s: %s, %s", m.Identity.ClusterName,
		human.Count(len(m.rules.Members()), "node", "nodes"), human.Count(m.rules.Head().Seq, "record", "records"))
	if text != m.status {
		daemon.Status(text)
		m.status = text
	}
}

// loadCluster reads everything that the profiles are made from, with the present settings.
func (m *managerDaemon) loadCluster(id *cluster.Identity, members []cluster.Registration) (*desired.Cluster, error) {
	server := m.current()
	server.Identity = id
	return desired.LoadFor(m.ctx, server, members)
}

// profiles returns the profiles of the nodes; it implements cluster.Manager's Profiles. It keeps what it has
// read for lastCluster.
func (m *managerDaemon) profiles(id *cluster.Identity, members []cluster.Registration) (map[string]converge.Document, error) {
	c, err := m.loadCluster(id, members)
	if err != nil {
		m.read.Store(nil)
		return nil, err
	}
	m.read.Store(c)
	return c.Documents()
}

// lastCluster returns what the last profiles were made from. If there is none, as after an error, it reads
// that again.
func (m *managerDaemon) lastCluster() (*desired.Cluster, error) {
	if c := m.read.Load(); c != nil {
		return c, nil
	}
	return m.loadCluster(m.rules.CurrentIdentity(), m.rules.Members())
}

// updateProfile makes the manager's own profile, without the items that a switch has released, and passes it
// to the keeper, which applies it.
func (m *managerDaemon) updateProfile(context.Context) error {
	c, err := m.lastCluster()
	if err != nil {
		return err
	}
	doc, err := c.Manager()
	if err != nil {
		return err
	}
	if released := m.released.Load(); released != nil {
		doc.Items = slices.DeleteFunc(doc.Items, *released)
	}
	rev := doc.Revision()
	m.keeper.Receive(&rev)
	return nil
}

// expireBans lifts bans when their time has passed, until ctx ends.
func (m *managerDaemon) expireBans(ctx context.Context) error {
	return m.repeat(ctx, "cannot lift expired bans", func(error) time.Duration { return 2 * time.Second }, func(ctx context.Context) error {
		now := m.ctx.Now()
		expired := func(b state.Ban) bool { return !b.Until.IsZero() && !b.Until.After(now) }
		if c := m.read.Load(); c == nil || m.switching.Load() || !slices.ContainsFunc(c.Bans, expired) || m.Store.MayAppend(ctx) != nil {
			return nil
		}
		defer m.Poke()
		return m.Store.ExpireBans(ctx, now)
	})
}

// finishMove has the API listen at the manager's present addresses. If the quorum IP is moving, it ends the
// move when every node knows the new address.
func (m *managerDaemon) finishMove(ctx context.Context) error {
	id := m.rules.CurrentIdentity()
	if err := m.front.publish(ctx); err != nil || !id.Moving() {
		return err // the old address is served until the new one is
	}
	nodes, err := m.Store.StatusesWithLeaving(ctx)
	if err != nil {
		return err
	}
	c, err := m.lastCluster()
	if err != nil {
		return err
	}
	missing, err := c.NodesWithOldProfile(nodes)
	if err != nil || len(missing) > 0 {
		return err
	}
	m.log.Info("all nodes have received the new quorum IP", "address", id.Manager)
	return m.Store.EndMove(ctx, id.Manager)
}

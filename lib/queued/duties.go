package queued

import (
	"context"
	"net/netip"
	"path/filepath"
	"time"

	"iwx/lib/condition"
	"iwx/lib/converge/firewall"
	"iwx/lib/converge/storage"
	"iwx/lib/database"
	"iwx/lib/database/replication"
	"iwx/lib/lb/relay/relayhost"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/conversions"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/mail/mailnode"
	"iwx/lib/ops/node/maintenance"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/ops/sites/disk"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/ops/sites/upkeep"
	"iwx/lib/ops/sites/walmode"
	"iwx/lib/ops/status"
	"iwx/lib/ops/takeover/handover"
	"iwx/lib/ops/takeover/sentry"
	"iwx/lib/ops/users"
	"iwx/lib/site/selftest"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/reserve"
)

// This file lists what the daemon runs, and when; needs.go defines the conditions. The duties are started in this order,
// each in its own goroutine, and none waits for an earlier one. They are all stopped together. Whatever must be finished
// before they start is in serve.

// duty is work with a loop of its own. An error from run ends the daemon.
func duty(name string, run func(context.Context) error) daemon.Member {
	return daemon.Member{Name: name, Run: run}
}

// when is a duty that starts when it is needed, and again if it has returned; see daemon.Gate.Run.
func (d *daemonBase) when(name string, needed daemon.Need, run func(context.Context) error) daemon.Member {
	return duty(name, func(ctx context.Context) error { return d.gate.Run(ctx, needed, d.untilStopped(name, run)) })
}

// untilStopped returns a function that calls run, and then forgets the duty's failures, since nothing would end them.
func (d *daemonBase) untilStopped(name string, run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		defer d.Board.Stopped(name)
		return run(ctx)
	}
}

// while is a duty that starts when it is needed, and is stopped when it no longer is.
func (d *daemonBase) while(name string, needed daemon.Need, run func(context.Context) error) daemon.Member {
	return duty(name, func(ctx context.Context) error { return d.gate.While(ctx, needed, d.untilStopped(name, run)) })
}

// periodic calls do after each pause while it is needed; see daemon.Gate.Repeat. An error or a panic is logged under the
// message failure, and becomes a condition if it keeps happening.
func (d *daemonBase) periodic(name string, needed daemon.Need, pause daemon.Pause, do func(context.Context) error, failure string) daemon.Member {
	return duty(name, func(ctx context.Context) error { return d.gate.Repeat(ctx, d.log, failure, needed, pause, do) })
}

// eachSecond is the usual pause of a check that has no event.
var eachSecond = daemon.Every(time.Second).OnError(time.Minute)

// recorded has the board record the rounds of the duties, so that one that keeps failing becomes a condition.
func (d *daemonBase) recorded(duties []daemon.Member) (list []daemon.Member) {
	for _, member := range duties {
		record := func(failure string, run func() error) error { return d.Board.Round(member.Name, failure, run) }
		list = append(list, duty(member.Name, func(ctx context.Context) error {
			return member.Run(daemon.WithRecorder(ctx, record))
		}))
	}
	return list
}

// duties returns what the manager runs.
func (m *managerDaemon) duties() []daemon.Member {
	s, log, known, switching := m.Server, m.log, m.profiles.Last, m.role.Switching
	bans := &balancer.BanExpiry{Server: s, Cluster: known, Switching: switching}
	primary := &handover.Primary{Server: s, Log: log, Rules: m.rules, Cluster: known, Role: m.role}
	page := &upkeep.SelfTestPage{Server: s, Tester: m.selfTest, Cluster: known, Members: m.rules.Members, Switching: switching}
	readiness := &balancer.Readiness{Server: s, Log: log, Keeper: m.keeper, Mounts: m.mounts.Health}
	stopped := &balancer.Stopped{Server: s, Cluster: known, Switching: switching}
	copyAccounts := s.Board.Watcher("account copies", (&database.AccountCopier{Server: s, Log: log, Switching: switching}).Find)
	groups := &users.GroupCache{Root: s.Root}
	wal := &walmode.Watcher{Server: s, Log: log, Tool: m.toolCommand, Members: m.rules.Members, Switching: switching}
	closeHomes := s.Board.Watcher("homes", func(ctx context.Context, _ []condition.Condition) ([]condition.Condition, error) {
		return sitehost.CloseHomes(ctx, s)
	})
	findKeys := func(ctx context.Context) error { return sitehost.FindIgnoredKeys(ctx, s) }
	askParents := func(ctx context.Context) error { return dnsops.AskParents(ctx, s) }
	endLockGrace := func(context.Context) error {
		if !m.exportsShares() {
			return nil
		}
		return storage.EndLockGrace(filepath.Join("/", s.Root))
	}
	callNodes := func(ctx context.Context) error { return m.purges.CallNodes(ctx, m.rules.Members) }
	guardMail := func(ctx context.Context) error { return mailserver.RunGuard(ctx, s.Root, m.rules.Guard) }
	return append([]daemon.Member{
		duty("api", m.front.Serve),
		duty("iwx-api", m.front.Run),
		duty("channels", m.serveChannels),
		m.while("purge relay", m.hasSites, callNodes),
		m.periodic("bans", m.hasBans, daemon.Every(2*time.Second), bans.Lift, "cannot lift expired bans"),
		duty("members", m.front.Follow),
		duty("watch", m.watch),
		duty("database accounts", (&database.Admitter{Server: s, Log: log, Rules: m.rules}).Run),
		m.periodic("account copies", m.forwardsLocalhost, daemon.Every(2*time.Second).OnError(10*time.Second), copyAccounts,
			"cannot copy the database accounts for the nodes"),
		m.while("query limit", m.hasDatabases, (&database.QueryLimiter{Server: s, Log: log}).Run),
		duty("pools", m.pools.Run),
		duty("jobs", m.jobs.Run),
		m.while("mail guard", m.hasMail, guardMail),
		duty("mail routes", m.routes.Run),
		m.periodic("spam training", always, daemon.Every(2*time.Minute), m.role.SaveTraining, "cannot save the spam filter's training"),
		duty("lease", func(ctx context.Context) error { return m.jobs.RenewLease(ctx, m.rules) }),
		duty("mounts", m.mounts.Run),
		duty("certificates", m.renewer.Run),
		m.periodic("DS records", always, daemon.About(time.Hour), askParents, "cannot look up DS records"),
		duty("site cleanup", m.renewer.Tidy),
		m.periodic("homes", m.hasSites, daemon.About(time.Hour).OnError(time.Minute), closeHomes, "cannot restrict the users' directories"),
		m.while("SQLite", m.hasApplications, wal.Run),
		m.periodic("SSH keys", always, daemon.About(24*time.Hour).OnError(time.Hour), findKeys, "cannot search the homes for SSH keys"),
		m.periodic("traffic", always, daemon.About(trafficEvery), m.traffic.Count, "cannot count site requests"),
		duty("disk usage", (&disk.Meter{Server: s, Log: log, Promoting: handover.Promoting}).Run),
		m.when("changes", m.hasStandby, m.shares.Watch),
		m.periodic("flush", m.hasStandby, eachSecond, m.shares.Flush, "cannot write the shares to disk"),
		m.periodic("lock grace", m.exportsShares, eachSecond, endLockGrace, "cannot end the grace period of lockd"),
		m.periodic("group cache", m.exportsShares, eachSecond, groups.Update, "cannot tell the NFS server of changed groups"),
		duty("first backup", m.backup.Run),
		duty("another manager", m.lookout.Run),
		duty("primary", primary.KeepWritable),
		duty("health", primary.Monitor),
		duty("shutdown", (&handover.Announcer{Sandboxed: s.Sandboxed(), Log: log, Keeper: m.keeper}).Run),
		duty("alerts", status.ManagerAlerter(s, log, m.rules.Members, switching).Run),
		m.periodic("self-test", m.hasSelfTest, daemon.Every(selftest.Every), m.selfTest.Check, "cannot run the self-test"),
		m.periodic("self-test page", m.hasSelfTestPage, daemon.Every(time.Second), page.Update, "cannot set up the self-test"),
		m.periodic("stopped balancer", m.isBalancerStopped, daemon.Every(5*time.Second), stopped.Follow, "cannot update HAProxy"),
		m.when("readiness", m.hasEndpoint, readiness.Run),
	}, m.commonDuties(m.watchers())...)
}

// trafficEvery is how often a server counts the requests for its sites.
const trafficEvery = 5 * time.Minute

// duties returns what a node runs.
func (n *nodeDaemon) duties() []daemon.Member {
	s, log := n.Server, n.log
	readiness := &balancer.Readiness{Server: s, Log: log, Keeper: n.keeper, Mounts: n.mounts.Health, HasBaseline: n.hasBaseline}
	ahead := &receive.Forerunner{Server: s, Log: log, Status: n.replayer.Status, Retry: n.replayer.Retry}
	confirmer := sentry.Confirmer{Server: s, Creds: n.certificate.Creds}
	return append([]daemon.Member{
		duty("replay", n.replayer.Run),
		duty("fetch", n.fetcher.Run),
		duty("report", n.reporter.Run),
		n.periodic("newest files", always, eachSecond, ahead.Check, "cannot install the newest files"),
		duty("mounts", n.mounts.Run),
		n.periodic("self-test", n.hasSelfTest, daemon.Every(selftest.Every), n.selfTest.Check, "cannot run the self-test"),
		duty("pulse", n.pulse.Run),
		duty("sites", n.sites.Run),
		n.when("readiness", n.hasEndpoint, readiness.Run),
		duty("wake", n.wake),
		duty("tell", n.showStatus),
		duty("jobs", n.jobs.Run),
		duty("channel", n.serveChannel),
		n.periodic("caches", n.hasCaches, daemon.Every(time.Second), n.caches.Update, "cannot forward the manager's caches"),
		duty("manager's sites", n.requests.Run),
		n.while("mail guard", n.hasMail, (&mailnode.Guard{Server: s, Log: log, Creds: n.certificate.Creds}).Run),
		duty("traffic", func(ctx context.Context) error {
			if n.replayer.WaitLoaded(ctx) != nil { // The counter needs the epoch.
				return nil
			}
			return daemon.Repeat(ctx, log, "cannot count site requests", daemon.About(trafficEvery), n.traffic.Count)
		}),
		duty("facts", n.facts.Run),

		// These are the standby's. The witness takes part in "failover" too, and every node reports whether it could.
		n.when("mirror", n.isStandby, n.copier.CopyFiles),
		n.periodic("replica", n.hasReplica, daemon.Every(5*time.Second), n.copier.ResumeReplica, "cannot resume the replica"),
		n.periodic("relay logs", n.hasReplica, eachSecond, replication.ReplicaOf(s).KeepRelayLogs, "cannot keep the relay logs"),
		n.when("new mail", n.isStandby, n.copier.CopyNewMail),
		n.while("confirmations", n.isStandby, func(ctx context.Context) error {
			return daemon.Repeat(ctx, log, "cannot listen for the manager on cluster.port", daemon.Every(2*time.Second), confirmer.Serve)
		}),
		duty("failover", n.sentry.Run),
		n.when("fence test", n.hasFenceToTest, n.sentry.TestFence),

		duty("alerts", n.sentry.Alerter().Run),
		duty("leave", n.departure.Run),
	}, n.commonDuties(n.watchers())...)
}

// commonDuties returns what every server runs, including a duty for each of its watchers.
func (d *daemonBase) commonDuties(watchers []watcher) []daemon.Member {
	s, log := d.Server, d.log
	units, pipes := &upkeep.UnitWatcher{Server: s}, &upkeep.PipeWatcher{Root: s.Root, Now: s.Now, Log: log}
	convert := &conversions.Runner{Server: s, Log: log}
	list := []daemon.Member{
		d.watchdog.Member(),
		duty("state", func(ctx context.Context) error { return s.KeepState(ctx, log, s.Now, local.Rescue) }),
		daemon.Reloader(log, d.reload),
		duty("renew", d.certificate.Run),
		d.periodic("prune", always, daemon.Every(local.PruneEvery), (&local.Pruner{Server: s, Log: log}).Prune, "cannot remove old history"),
		duty("profile", d.keeper.Run),
		duty("reloads", d.reloader.Run),
		d.periodic("old processes", d.reloader.KnowsWebServer, daemon.Every(time.Second).OnError(10*time.Second), d.reloader.EndOld, "cannot end old web server processes"),
		d.periodic("units", d.hasSites, eachSecond, units.Check, "cannot run the PHP of sites"),
		d.periodic("conversions", d.hasSites, daemon.Every(5*time.Second), convert.Run, "cannot convert what an earlier release has stored"),
		duty("shutdown guard", d.guard.Run),
		d.while("purges", d.hasSites, d.purges.Listen),
		d.periodic("pipes", d.hasSites, daemon.Every(time.Second), pipes.Check, "cannot unblock web server workers"),
		d.periodic("packages", always, daemon.Every(5*time.Second), (&maintenance.Watcher{Paths: s.Paths}).Check, "cannot check for replaced code"),
		d.periodic("board", always, daemon.Every(daemon.SafetyNet).OnError(time.Minute), s.Board.Review, "cannot save the conditions"),
	}
	for _, w := range watchers {
		list = append(list, d.periodic(w.name, w.needed, w.pause, s.Board.Watcher(w.name, w.find), w.failure()))
	}
	if s.Sandboxed() {
		return list
	}
	return append(list, d.machineDuties()...)
}

// machineDuties returns the duties that concern the kernel and the disks of the whole machine, and so do not run with --root.
func (d *daemonBase) machineDuties() []daemon.Member {
	s, log := d.Server, d.log
	// Check the profile when somebody removes one of its virtual IPs from an interface.
	vips := &vip.Watcher{Log: log, OnMissing: d.keeper.CheckNow, Wanted: func(ctx context.Context) ([]netip.Addr, error) {
		saved, err := s.Store.Profile().Load(ctx)
		if err != nil {
			return nil, err
		}
		return vip.Of(saved.Desired.Document), nil
	}}
	watchRules := func(ctx context.Context) error {
		return firewall.Watch(ctx, log, func(ctx context.Context) { relayhost.Follow(ctx, d.keeper.Desired()) })
	}
	return []daemon.Member{
		duty("addresses", vips.Run),
		duty("firewall rules", func(ctx context.Context) error {
			return daemon.Repeat(ctx, log, "cannot watch the firewall rules", daemon.Every(2*time.Second), watchRules)
		}),
		duty("ballast", reserve.Ballast{Dir: s.Reserve, Log: log}.Run),
	}
}

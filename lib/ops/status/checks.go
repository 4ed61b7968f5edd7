package status

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/condition/board"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	lbclient "iwx/lib/ops/balancer/client"
	"iwx/lib/ops/balancer/delivery"
	dnsops "iwx/lib/ops/dns"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/node/maintenance"
	"iwx/lib/ops/queue/catchup"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/ops/sites/certstatus"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

// This file lists the checks that find conditions at the moment of asking. Those of sites, mail, DNS and databases are
// functions in the package of their subject, and those of the cluster itself are methods in this package. The checks run
// in the order of the lists, and their conditions keep that order. For what a daemon has to watch, see package board.

// check adds the conditions about one topic to an inspection. Its error becomes a condition too, and the others still run.
type check struct {
	name string
	run  func() error
}

// commonChecks returns the checks that every server makes first.
func (r *inspection) commonChecks() []check {
	return []check{
		{"daemon", infallible(r.reportDaemon)},
		{"settings", infallible(r.reportSettings)}, // The later checks use the settings that this one loads.
		{"usage", infallible(r.readUsage)},
		{"disk", infallible(r.reportDisk)},
		{"reserve", infallible(r.reportReserve)},
		{"held commands", infallible(r.addHeld)},
		{"backup", infallible(r.reportBackup)},
		{"files", r.reportFiles},
		{"workers", r.ask(feature.WorkersConditions)},
		{"alerts", r.reportAlerts},
		{"profile", r.readProfile}, // The later checks use the profile and the nodes that these two read.
		{"nodes", r.readNodes},
		{"exports", infallible(r.reportExports)},
	}
}

// managerChecks returns the checks of the manager.
func (r *inspection) managerChecks() []check {
	return []check{
		{"manager", infallible(r.reportManager)},
		{"databases", r.reportDatabases},
		{"zones", r.ask(dnsops.ZoneConditions)},
		{"maintenance", infallible(r.reportMaintenance)},
		{"shutdown", r.reportShutdown},
		{"baseline", r.ask(tracked.Conditions)},
		{"cron", r.ask(sitehost.CronConditions)},
		{"held jobs", r.ask(sitehost.HeldJobConditions)},
		{"crontabs", r.ask(crontabs.CronConditions)},
		{"former managers' crontabs", r.ask(crontabs.Conditions)},
		{"network", r.reportNetwork},
		{"balancer", r.reportBalancer},
		{"mail delivery", r.ask(delivery.Conditions)},
		{"failover", r.reportFailover},
		{"this server", r.ask(managerConditions)},
		{"backlog", r.ask(catchup.Conditions)},
		{"certificates", r.ask(certstatus.Conditions)},
		{"DNSSEC", r.ask(dnsops.SigningConditions)},
		{"mail", r.ask(mailops.Conditions)},
		{"mailboxes", r.ask(mailops.FullMailboxConditions)},
		{"site programs", r.ask(sitehost.UnitConditions)},
		{"memory", r.reportMemory},
	}
}

// nodeChecks returns the checks of a node. What the manager should know too belongs on the node's board instead.
func (r *inspection) nodeChecks() []check {
	return []check{
		{"manager", infallible(r.askManager)},
		{"standby", infallible(r.reportStandby)},
		{"self-test", infallible(r.reportSelfTest)},
	}
}

// checks returns all checks of this server.
func (r *inspection) checks() []check {
	ofRole := r.nodeChecks()
	if r.IsManager() {
		ofRole = r.managerChecks()
	}
	return slices.Concat(r.commonChecks(), ofRole, []check{{"panics and disks", r.standInForDaemon}})
}

// run runs the checks. Those that fail with the same error, as on a damaged state, share a condition.
func (r *inspection) run(checks []check) {
	var failures []condition.Condition
	r.found = map[string][]condition.Condition{}
	for _, c := range checks {
		own, nodes, pools := len(r.Own), len(r.Nodes), len(r.Pools)
		err := panics.Catch(c.run)
		r.found[c.name] = slices.Concat(r.Own[min(own, len(r.Own)):], nodestatus.All(r.Nodes[nodes:]), r.Pools[pools:])
		if err == nil {
			continue
		}
		r.failedChecks = append(r.failedChecks, c.name)
		detail := strings.ReplaceAll(fault.Message(err), "\n", "; ")
		at := slices.IndexFunc(failures, func(other condition.Condition) bool { return other.Detail == detail })
		if at >= 0 {
			failures[at].Item += ", " + c.name
			continue
		}
		failures = append(failures, condition.Condition{
			Kind: condition.KindCheck, Item: c.name, State: "unknown", Severity: condition.Unknown, Detail: detail,
			Hint: cmp.Or(fault.HintOf(err), "if this persists, look for the cause in the log: journalctl -u 'iwx-*' -p warning"),
		})
	}
	r.Own = append(r.Own, failures...)
}

// ask returns the function that adds the conditions which a subject finds on this server.
func (r *inspection) ask(find func(context.Context, *local.Server) ([]condition.Condition, error)) func() error {
	return func() error {
		list, err := find(r.Ctx, r.Server)
		r.addHere(list)
		return err
	}
}

// infallible adapts a method that reports its own failures.
func infallible(report func()) func() error {
	return func() error {
		report()
		return nil
	}
}

// standInForDaemon runs the watchers whose findings may explain why the daemon is down, in place of what they said last.
func (r *inspection) standInForDaemon() error {
	if r.Board != nil || r.QueueDaemon().Runs() {
		return nil
	}
	r.Own = slices.DeleteFunc(r.Own, func(c condition.Condition) bool {
		return c.Kind == condition.KindPanics || c.Kind == condition.KindDisk && c.Item != "" && c.Severity == condition.Unknown
	})
	for _, find := range []board.Find{PanicWatcher{Server: r.Server}.Find, DiskWatcher{Server: r.Server}.Find} {
		list, err := find(r.Ctx, nil)
		if err != nil {
			return err
		}
		for _, c := range list {
			c.Node = r.Identity.Name
			r.Own = append(r.Own, c.Here())
		}
	}
	return nil
}

// managerConditions returns what the manager has in common with its nodes, including its board.
func managerConditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	list, err := nodestatus.OfManager(ctx, server)
	if err != nil {
		return list, err
	}
	return sitehost.SearchAgain(ctx, server, list)
}

// readUsage finds out what the cluster uses.
func (r *inspection) readUsage() { r.Uses = feature.InUse(r.Ctx, r.Server) }

// reportMaintenance reports the reboots and upgrades that servers need, or that are under way.
func (r *inspection) reportMaintenance() {
	r.Own = append(r.Own, maintenance.Conditions(r.Ctx, r.Server, r.Nodes)...)
}

// reportShutdown reports why standby.on_shutdown would have no effect.
func (r *inspection) reportShutdown() error {
	list, err := maintenance.ShutdownConditions(r.Ctx, r.Server, &r.Config, r.Nodes)
	r.Own = append(r.Own, list...)
	return err
}

// reportMemory gives advice if servers lack the memory to run all sites.
func (r *inspection) reportMemory() error {
	list, err := sitehost.MemoryConditions(r.Ctx, r.Server, r.Nodes)
	r.Own = append(r.Own, list...)
	return err
}

// reportSelfTest reports the self-test of a node. The manager gets those of all servers from the balancer.
func (r *inspection) reportSelfTest() { r.addHere(lbclient.SelfTests(r.Ctx, r.Server)) }

package status

import (
	"context"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	lbclient "iwx/lib/ops/balancer/client"
	dnsops "iwx/lib/ops/dns"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/node/maintenance"
	"iwx/lib/ops/queue/catchup"
	"iwx/lib/ops/queue/stale"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/ops/sites/certstatus"
	"iwx/lib/ops/sites/sitehost"
)

// This file lists where the conditions of a server come from. Those of sites, mail, DNS and databases are found by
// functions in the package of their subject, and those of the cluster itself by methods in this package. The checks run
// in the order of the lists, and their conditions keep that order.

// check adds the conditions about one topic to an inspection. An error ends the inspection, so a check that merely
// cannot find something out adds a condition whose state is unknown instead.
type check func() error

// commonChecks returns the checks that every server makes first.
func (r *inspection) commonChecks() []check {
	return []check{
		infallible(r.reportDaemon),
		infallible(r.reportSettings), // The later checks use the settings that this one loads.
		infallible(r.readUsage),
		infallible(r.reportDisk),
		infallible(r.reportReserve),
		infallible(r.addHeld),
		infallible(r.reportBackup),
		r.reportFiles,
		r.ask(feature.WorkersConditions),
		r.reportAlerts,
		r.readCluster, // The later checks use the profile and the nodes that this one reads.
		infallible(r.reportExports),
	}
}

// managerChecks returns the checks of the manager.
func (r *inspection) managerChecks() []check {
	return []check{
		infallible(r.reportManager),
		infallible(r.reportDatabases),
		r.ask(dnsops.ZoneConditions),
		infallible(r.reportMaintenance),
		r.reportShutdown,
		infallible(r.reportBaseline),
		r.ask(sitehost.CronConditions),
		r.ask(sitehost.HeldJobConditions),
		r.ask(sitehost.WALConditions),
		r.ask(sitehost.OpenHomeConditions),
		r.ask(sitehost.IgnoredKeyConditions),
		r.reportNetwork,
		infallible(r.reportClientAddresses),
		r.reportFailover,
		r.ask(nodestatus.OfManager),
		r.ask(catchup.Conditions),
		r.ask(certstatus.Conditions),
		r.ask(dnsops.SigningConditions),
		r.ask(mailops.Conditions),
		r.ask(mailops.FullMailboxConditions),
		r.ask(sitehost.UnitConditions),
		r.reportMemory,
		infallible(r.reportSelfTests),
	}
}

// nodeChecks returns the checks of a node. What the manager should know too is in the node's report instead, from which
// nodestatus.Conditions derives the conditions on both servers.
func (r *inspection) nodeChecks() []check {
	return []check{
		infallible(r.askManager),
		infallible(r.reportStandby),
		infallible(r.reportSelfTests),
	}
}

// collect fills in the status.
func (r *inspection) collect() error {
	ofRole := r.nodeChecks()
	if r.IsManager() {
		ofRole = r.managerChecks()
	}
	for _, check := range append(r.commonChecks(), ofRole...) {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// ask returns the check that adds the conditions which a subject finds on this server.
func (r *inspection) ask(find func(context.Context, *local.Server) ([]condition.Condition, error)) check {
	return func() error {
		list, err := find(r.Ctx, r.Server)
		r.addHere(list)
		return err
	}
}

// infallible turns a method that cannot fail into a check.
func infallible(report func()) check {
	return func() error {
		report()
		return nil
	}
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

// reportBaseline reports the files of which a new node would get another version than the servers have.
func (r *inspection) reportBaseline() {
	r.Own = append(r.Own, stale.Conditions(r.Ctx, r.Server, askLimit)...)
}

// reportMemory gives advice if servers lack the memory to run all sites.
func (r *inspection) reportMemory() error {
	list, err := sitehost.MemoryConditions(r.Ctx, r.Server, r.Nodes)
	r.Own = append(r.Own, list...)
	return err
}

// reportSelfTests reports the self-tests. The manager has those of all servers, and keeps their names.
func (r *inspection) reportSelfTests() {
	list := lbclient.SelfTests(r.Ctx, r.Server)
	if r.IsManager() {
		r.Own = append(r.Own, list...)
		return
	}
	r.addHere(list)
}

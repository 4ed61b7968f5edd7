package balancer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/relay"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// Servers returns the servers that can be members of policies, and whether each may take traffic: the
// manager first, then its nodes by name. mounts has the health of the manager's mounts; nodes report
// theirs. The daemon calls it at every commit, so it reads no more than it needs.
func Servers(ctx context.Context, s *local.Server, mounts []converge.MountHealth) (list []lb.Server, err error) {
	nodes, err := s.Store.StatusesWithLeaving(ctx)
	if err == nil {
		err = nodestatus.SetBaselines(ctx, s, nodes)
	}
	if err != nil {
		return nil, err
	}
	known, err := desired.LoadTraffic(ctx, s, nodes)
	if err != nil {
		return nil, err
	}
	managerDoc, err1 := known.Manager()
	documents, err2 := known.Documents()
	saved, err3 := s.Store.Profile().Load(ctx)
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, err
	}

	lastSite, err := s.Store.LastSiteEntry(ctx)
	if err != nil {
		return nil, err
	}
	lastUsers, err := s.Store.LastUserOrder(ctx)
	if err != nil {
		return nil, err
	}
	lacked, err := s.Store.LackedPushes(ctx, nodes)
	if err != nil {
		return nil, err
	}
	recovering, err := s.Store.Recovering(ctx)
	if err != nil {
		return nil, err
	}
	epoch, err := s.Store.Epoch(ctx)
	if err != nil {
		return nil, err
	}
	// add appends a server with its readiness, which follows from its profile (doc), its report on that profile
	// (status), its mounts, and its progress through the baseline.
	add := func(server lb.Server, doc converge.Document, status *converge.Status, mounts []converge.MountHealth, baseline *cluster.Progress) {
		items, applied := doc.Items, status
		if recovering && !server.Manager {
			items, applied = profileFromStatus(status) // the nodes have a later profile, which this manager lost
		}
		eligibility := desired.Eligible(items, applied, mounts, baseline)
		server.Unready, server.Unfit = eligibility.Unready, eligibility.Unfit

		if !known.Balancing.External { // An external balancer has its own list of ports.
			server.Relay = relayOf(doc, applied)
		}
		list = append(list, server)
	}
	id, paths := s.Identity, savedPaths(s)
	noDatabase, _ := atomicfile.ReadText(s.NoDatabase)
	add(lb.Server{ID: lb.ManagerID, Name: id.Name, Addrs: known.BalancedAt(id.Address), Manager: true}, managerDoc, &saved.Status, mounts, nil)
	for i := range nodes {
		// Until its promotion ends, the manager is also listed as a node, whose stale status must not decide its weight.
		if n := &nodes[i]; n.Membership == cluster.Member && (n.Name != id.Name || n.Address != id.Address) {
			server := lb.Server{ID: n.ID, Name: n.Name, Addrs: known.BalancedAt(n.Address)}
			server.Outdated = outdated(n, lastSite, lacked[n.ID])
			if !isReplaying(n) && !n.Settled(lastUsers) {
				server.LacksUsers = "it is missing the latest changes of users: its queue is " + n.QueueState()
			}
			add(server, documents[n.ID], n.Status.Profile, n.Status.Mounts, n.Baseline)
			added := &list[len(list)-1]
			if testsPaths(s, &known.Balancing) {
				added.Blocked = blocked(paths, &known.Balancing, added, n.SilentSince.IsZero())
			}
			if slices.Contains(strings.Fields(noDatabase), n.Address.String()) {
				added.Unready = "the sites have no database accounts for it yet; see journalctl -u iwx-queued"
			}
			unchecked := n.NotConnected() || n.Status.MountsEpoch != 0 && n.Status.MountsEpoch < epoch
			if unchecked && len(n.Status.Mounts) > 0 && s.Config.Storage.Server == "" {
				added.Unready = "it has not reported its mounts since the takeover, and may still have the old manager's shares"
			}
		}
	}
	return list, nil
}

// relayOf returns lb.Server.Relay, from a server's profile and its report on that.
func relayOf(doc converge.Document, status *converge.Status) lb.Relay {
	spec := converge.SpecOf[relay.Spec](doc.Items, relay.Kind)
	found := lb.Relay{Ports: spec.Ports, Key: spec.Key}
	isRelay := func(kind string) bool { return kind == relay.Kind }
	for _, result := range cmp.Or(status, &converge.Status{}).Unapplied(doc.Items, isRelay) {
		if !result.Removal {
			found.Fault = "its relay is not running: " + cmp.Or(result.Error, "it has not been set up yet")
		}
	}
	return found
}

// isReplaying reports whether a node is on its way through the queue, or at its end.
func isReplaying(n *cluster.Node) bool {
	moving := []string{cluster.StateCurrent, cluster.StateReplaying, cluster.StateFetching, cluster.StateWaiting}
	return slices.Contains(moving, n.QueueState())
}

// outdated returns lb.Server.Outdated. A node that replays the queue has the sites and the files soon, and stays, unless it
// has missed a push during an outage or is retrying a failed entry.
func outdated(n *cluster.Node, lastSite uint64, lacked state.LackedPush) string {
	queueState, isMoving := n.QueueState(), isReplaying(n)
	switch {
	case !isMoving && !n.Settled(lastSite):
		return fmt.Sprintf("it is missing the latest site changes: its queue is %s", queueState)
	case lacked.Seq == 0:
		return ""
	case lacked.IsSkipped:
		return fmt.Sprintf("it is missing the files of entry %d, which it has skipped", lacked.Seq)
	case !isMoving || n.Status.Blocked != nil:
		return fmt.Sprintf("it is missing the files of entry %d: its queue is %s", lacked.Seq, queueState)
	case lacked.DuringOutage && queueState != cluster.StateWaiting:
		return fmt.Sprintf("it is missing the files of entry %d, and is catching up", lacked.Seq)
	}
	return ""
}

// profileFromStatus reconstructs a server's profile from its last status, for a restored manager that has
// lost the profile. It returns the items, by kind and name only, and a copy of the status that matches them;
// nil without a status.
func profileFromStatus(s *converge.Status) (items []converge.Item, status *converge.Status) {
	if s == nil {
		return nil, nil
	}
	report := *s
	report.Items = slices.Clone(s.Items)
	for i := range report.Items {
		if r := &report.Items[i]; !r.Removal {
			r.Digest = "" // so it counts by its name
			items = append(items, converge.Item{Kind: r.Kind, Name: r.Name})
		}
	}
	return items, &report
}

// ReadServers is Servers for a tool. It checks the manager's mounts itself, which takes a second if one hangs.
func ReadServers(ctx context.Context, s *local.Server, now func() time.Time) ([]lb.Server, error) {
	saved, err := s.Store.Profile().Load(ctx)
	if err != nil {
		return nil, err
	}
	return Servers(ctx, s, desired.Health(ctx, saved.Desired.Document, now))
}

// savedView returns the view of a tool: the servers as they are now, with the verdicts that the daemon has saved.
func savedView(ctx context.Context, b *client.Balancing) (view lb.View, err error) {
	view = lb.View{Setup: b.Setup, SharePorts: b.Config.LB.SharePorts && !b.Sandboxed(), Now: b.Now()}
	if view.Servers, err = ReadServers(ctx, b.Server, b.Now); err == nil {
		view.Verdicts, err = b.Store.Verdicts(ctx)
	}
	return view, err
}

// Converge returns the operations that the engine needs to match the setup, by the
// verdicts that the daemon has saved. If apply is set, it also applies them.
func Converge(ctx context.Context, b *client.Balancing, apply bool) ([]lb.Operation, error) {
	engine := Engines(b.Server)[b.Setup.Engine]
	if engine == nil {
		_, err := lb.AbilityOf(b.Setup.Engine)
		return nil, cmp.Or(err, fault.New(fault.Failed, "engine %s cannot be used on this server", b.Setup.Engine))
	}
	view, err := savedView(ctx, b)
	if err != nil {
		return nil, err
	}
	if view.Actual, err = engine.Observe(ctx); err != nil {
		return nil, err
	}
	if view.Sites, err = b.Store.RoutedSites(ctx, &b.Setup); err != nil {
		return nil, err
	}
	desired, reports := view.Desired()
	ops := lb.Diff(desired, view.Actual)
	lb.Explain(ops, reports)
	if apply && len(ops) > 0 {
		err = errors.Join(view.Route(ctx, engine, desired), engine.Apply(ctx, ops))
	}
	return ops, err
}

package maintenance

import (
	"cmp"
	"context"
	"slices"

	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/balancer/client"
	dnsops "iwx/lib/ops/dns"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/sites/certstatus"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// view is what the manager knows about its cluster at one moment.
type view struct {
	*client.Balancing
	nodes      []nodestatus.Row
	standby    string
	conditions []condition.Condition
	services   []lb.ServiceReport

	upgrade bool // during an upgrade, nodes may have an earlier version of iwx
	repairs bool // an upgrade is about to begin, and may repair what an earlier one has left broken
}

func look(ctx context.Context, s *local.Server) (v *view, err error) {
	if daemon := s.QueueDaemon(); !daemon.Runs() {
		return nil, fault.Hint(fault.New(fault.Failed, "iwx-queued is not running"), "%s", daemon.Hint())
	}
	v = &view{}
	if v.Balancing, err = client.Open(ctx, s); err != nil {
		return nil, err
	}
	chosen, err1 := s.Store.Standby(ctx)
	own, err2 := managerConditions(ctx, s)
	if v.nodes, err = nodestatus.Collect(ctx, s); v.Has(chosen.Node) {
		v.standby = v.Name(chosen.Node)
	}
	v.conditions = append(own, nodestatus.All(v.nodes)...)
	if err := cmp.Or(err, err1, err2); err != nil || len(v.Setup.Policies) == 0 || v.Setup.Stopped {
		return v, err
	}
	report, err := v.Ask(ctx)
	v.services = report.Services
	return v, err
}

// managerConditions returns those of the manager's own conditions that can hold up a reboot or an upgrade.
func managerConditions(ctx context.Context, s *local.Server) ([]condition.Condition, error) {
	own, err := nodestatus.OfManager(ctx, s)
	if err != nil {
		return nil, err
	}
	certificates, err := certstatus.Conditions(ctx, s)
	if err != nil {
		return nil, err
	}
	signatures, err := dnsops.SigningConditions(ctx, s)
	if err != nil {
		return nil, err
	}
	mail, err := mailops.Conditions(ctx, s)
	return slices.Concat(own, certificates, signatures, mail), err
}

func (v *view) node(name string) *nodestatus.Row {
	return lists.Find(v.nodes, func(r nodestatus.Row) bool { return r.Name == name })
}

// boot returns a server's boot ID, or "" if it is unknown.
func (v *view) boot(name string) string {
	if s := statuses(v.Server, v.nodes)[name]; s != nil {
		return s.Boot
	}
	return ""
}

// drainedByHand reports whether an administrator has drained a server, entirely or for that service.
func (v *view) drainedByHand(id, service string) bool {
	return slices.ContainsFunc(v.Setup.Drains, func(d lb.Drain) bool {
		return d.Server == id && (d.Service == "" || d.Service == service) && d.Who != lb.RebootDrainer
	})
}

// leftDrained reports whether a run has drained a server.
func (v *view) leftDrained(name string) bool {
	return slices.ContainsFunc(v.Setup.Drains, func(d lb.Drain) bool { return d.Who == lb.RebootDrainer && v.Name(d.Server) == name })
}

// excused reports whether a server's problems do not count, because its upgrade has failed and is about to be repeated.
func (v *view) excused(name string) bool { return v.repairs && v.leftDrained(name) }

func essential(kind string) bool {
	return slices.Contains([]string{condition.KindQueue, condition.KindProfile, condition.KindStorage, condition.KindReload,
		condition.KindMirror, condition.KindReplica, condition.KindPool, condition.KindSelfTest, condition.KindWebServer}, kind)
}

// Explains reports whether a condition is to be expected at this point, and so needs no alert. The alerts already allow
// a drained node to be unreachable.
func (p *Plan) Explains(c condition.Condition) bool {
	booting := c.Kind != condition.KindQueue && essential(c.Kind) || c.Kind == condition.KindSites && c.Severity == condition.Unknown
	booting = booting || c.Kind == condition.KindService
	return p.Current() != "" && (c.Kind == condition.KindFailover || c.Node == p.Current() && booting)
}

// canSpare fails if a server is the last one that a service has.
func (v *view) canSpare(name string) error {
	for i := range v.services {
		serving := slices.DeleteFunc(slices.Clone(v.services[i].Members), func(m lb.MemberReport) bool { return m.Draining })
		if len(serving) == 1 && serving[0].Name == name {
			return fault.Hint(fault.New(fault.Failed, "only %s serves %s", name, v.services[i].Policy.Name()), "to accept an outage, first: iwx-node drain %s", name)
		}
	}
	return nil
}

// healthy fails unless all servers are current and could serve. A node that an administrator has drained counts only
// if it is named. So that one customer cannot hold up a patch, the state of single sites never counts.
func (v *view) healthy(named ...string) error {
	for _, c := range v.conditions {
		if n := v.node(c.Node); n != nil && v.drainedByHand(n.ID, "") && !slices.Contains(named, c.Node) {
			continue
		}
		if c.Kind != condition.KindQueue && (v.excused(cmp.Or(c.Node, v.Identity.Name)) || v.upgrade && c.State == converge.StateNeedsUpgrade) {
			continue
		}
		if c.Kind == condition.KindSelfTest && c.Severity == condition.Warning { // A customer can cause that.
			continue
		}
		if condition.OpenHomes.Matches(c) { // The storage still works.
			continue
		}
		if essential(c.Kind) && (c.Severity != condition.OK || c.Temporary) {
			return v.problem(c)
		}
	}
	if n := v.node(v.standby); n != nil && !v.drainedByHand(n.ID, "") && !v.excused(n.Name) {
		// Until its first run after a boot has ended, the standby reports nothing about its replica either.
		if m := n.Status.Mirror; m == nil || m.LastFullCopy < m.Since {
			return v.problem(condition.Condition{Kind: condition.KindMirror, Node: n.Name, State: "catching up"})
		}
	}
	for i := range v.services {
		name := v.services[i].Policy.Name()
		for _, m := range v.services[i].Members {
			passes := m.Reason == "" && (m.Verdict.State == health.Up || m.Verdict.State == health.Starting)
			if !passes && !v.drainedByHand(m.Server, name) && !v.excused(m.Name) {
				return v.problem(condition.Condition{Kind: condition.KindPool, Item: name, Node: m.Name, State: "not up", Detail: m.Reason, Hint: "iwx-lb status"})
			}
		}
	}
	return nil
}

func (v *view) problem(c condition.Condition) error {
	name := cmp.Or(c.Node, v.Identity.Name)
	return fault.Hint(fault.New(fault.Failed, "%s: %s", name, c.Here().Describe(v.Now())), "%s", cmp.Or(c.HintFor([]string{name}), "iwx-node status"))
}

// isLack reports whether a condition names something that the standby needs to replace the manager.
func isLack(c condition.Condition) bool {
	return c.Kind == condition.KindStandby && c.State != nodestatus.StandbyDiffers
}

// canSwitch fails unless the standby could replace the manager without any loss of service.
func (v *view) canSwitch() error {
	n := v.node(v.standby)
	switch {
	case n == nil:
		return fault.Hint(fault.New(fault.Failed, "the manager %s has no standby, so its reboot would take the cluster down", v.Identity.Name),
			"iwx-node edit NAME --standby\nor name only nodes: iwx-node reboot NAME")
	case n.Status.Reboot == nil:
		return notReported(n.Name)
	}
	for _, d := range v.Setup.Drains {
		if (d.Server == n.ID || d.Server == lb.ManagerID) && d.Who != lb.RebootDrainer {
			return fault.Hint(fault.New(fault.Failed, "%s is drained, so it cannot take part in a switchover", v.Name(d.Server)), "iwx-lb undrain %s", v.Name(d.Server))
		}
	}
	if i := slices.IndexFunc(n.Conditions, isLack); i >= 0 && !v.excused(n.Name) {
		return v.problem(n.Conditions[i])
	}
	return nil
}

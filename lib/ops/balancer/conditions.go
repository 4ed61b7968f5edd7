package balancer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Conditions returns the conditions of load balancing for the status of the cluster, given the results of Report: those of
// the engine and of each server. A policy has one of its own only if no server is left for it. newcomers has the names of
// the nodes that have only just joined, which is no problem while they are on their way into the pools.
func Conditions(b *client.Balancing, report *lb.Report, daemonOff bool, newcomers []string) []condition.Condition {
	if daemonOff {
		return []condition.Condition{{
			Kind: condition.KindEngine, State: "not controlled", Severity: condition.Failed,
			Detail: "iwx-lb daemon is not running", Hint: b.Balancer().Hint(),
		}}
	}
	var pools []condition.Condition
	members := Members(report, b.Setup.Drains)
	for i, pool := range Pools(report) {
		service := &report.Services[i]
		if reason := commonFailure(service); reason != "" {
			pools = append(pools, failedEverywhere(pool, service, reason))
			members = slices.DeleteFunc(members, func(m Member) bool { return m.Service == service })
		} else if pool.Severity == condition.Failed {
			pool.Detail, pool.Hint = "no healthy server is left", "iwx-lb status"
			pools = append(pools, pool)
		}
	}
	for i := range members {
		members[i].hasJustJoined = slices.Contains(newcomers, members[i].Name)
	}
	return Summary(report, pools, members)
}

// addLimit is how long AwaitMembers waits. A healthy server needs a second or two.
const addLimit = 10 * time.Second

// AwaitMembers waits until the servers have entered the pools of new policies, or have failed their checks. It gives up
// silently, because the status explains a server that stays out.
func AwaitMembers(ctx context.Context, b *client.Balancing, added []lb.Policy) {
	if b.Setup.Stopped || b.Setup.External || !b.Balancer().Runs() || !b.QueueDaemon().Runs() {
		return
	}
	defer b.AnnounceIfSlow("wait for the servers to enter the pools")()
	_ = b.Await(ctx, addLimit, func(r *lb.Report) bool {
		for _, p := range added {
			at := slices.IndexFunc(r.Services, func(s lb.ServiceReport) bool { return s.Policy.Key() == p.Key() })
			if at < 0 {
				return false
			}
			for _, m := range r.Services[at].Members {
				if (Member{MemberReport: m, Service: &r.Services[at]}).isOnItsWay() {
					return false
				}
			}
		}
		return true
	})
}

// commonFailure returns why a policy's check fails, if it has several servers and none passes. Servers that are off, or
// that all refuse connections, have left the pool instead, each for a cause of its own.
func commonFailure(service *lb.ServiceReport) string {
	var reasons []string
	answers := false
	for _, m := range service.Members {
		last := m.Verdict.Last
		if m.Verdict.State != health.Down || last.Silent() || (Member{MemberReport: m}).isBlocked() {
			return ""
		}
		reasons = lists.AppendNew(reasons, last.Reason)
		answers = answers || !last.Outcome.Hard()
	}
	if len(service.Members) < 2 || !answers {
		return ""
	}
	return human.JoinAtMost(reasons, 3)
}

// failedEverywhere returns the condition of a pool with a common failure. Taking any of its servers out would not help.
func failedEverywhere(pool condition.Condition, service *lb.ServiceReport, reason string) condition.Condition {
	pool.State, pool.Severity, pool.Detail = condition.FailedPoolCheck.States[0], condition.Failed, reason
	pool.Headline = "the check of " + service.Policy.Name() + " fails on all servers"
	pool.Hint = "look for a cause that the servers share, such as their database or the page that is checked: iwx-lb probe"
	for _, m := range service.Members {
		if m.Verdict.Since.After(pool.Since) {
			pool.Since = m.Verdict.Since
		}
	}
	return pool
}

// Summary lists the condition of the engine if that differs from the configuration, then pools, then the
// conditions of members.
func Summary(report *lb.Report, pools []condition.Condition, members []Member) (list []condition.Condition) {
	if report.Error != "" {
		list = append(list, condition.Condition{Kind: condition.KindEngine, Item: report.Engine, State: "differs", Severity: condition.Failed, Detail: report.Error})
	}
	return slices.Concat(list, pools, lists.Map(members, Member.Condition))
}

// Report returns the daemon's report. If the daemon does not run, the report is made
// from its last verdicts.
func Report(ctx context.Context, b *client.Balancing) (report lb.Report, daemonOff bool, err error) {
	report, err = b.Ask(ctx)
	if fault.CodeOf(err) != fault.Busy { // the daemon runs
		return report, false, err
	}
	view, err := savedView(ctx, b)
	report = lb.Report{Engine: b.Setup.Engine, External: b.Setup.External, Stopped: b.Setup.Stopped, At: b.Now(), EngineUnreadable: true}
	_, report.Services = view.Desired()
	return report, true, err
}

// Pools returns the condition of each policy: unknown before any check, failed if no server gets new
// connections or the fallback is in force, a warning if one of its servers is not ok.
func Pools(report *lb.Report) []condition.Condition {
	list := make([]condition.Condition, len(report.Services))
	for i := range report.Services {
		s := &report.Services[i]
		c := condition.Condition{Kind: condition.KindPool, Item: s.Policy.Name()}
		if slices.ContainsFunc(report.Services, func(t lb.ServiceReport) bool {
			return t.Policy.Port == s.Policy.Port && t.Policy.VIP != s.Policy.VIP
		}) {
			c.Item += " on " + s.Policy.VIP.String()
		}
		isChecked := func(m lb.MemberReport) bool { return m.Verdict.State != health.Unknown }
		notOK := func(m lb.MemberReport) bool {
			return Member{MemberReport: m, Service: s}.Condition().Severity != condition.OK
		}
		serves := slices.ContainsFunc(s.Members, func(m lb.MemberReport) bool { return m.Weight > 0 })
		switch {
		case !slices.ContainsFunc(s.Members, isChecked):
			c.Severity = condition.Unknown
		case s.InForce != "" && !report.Stopped, !serves && !report.EngineUnreadable && !report.External && !report.Stopped:
			c.Severity = condition.Failed
		case slices.ContainsFunc(s.Members, notOK):
			c.Severity = condition.Warning
		}
		c.State = c.Severity.String()
		list[i] = c
	}
	return list
}

// The states of a server of a policy.
const (
	stateUp       = "up"
	stateStarting = "starting" // it is back, and gets more by and by
	stateDrained  = "drained"  // no connection is left
	stateDraining = "draining" // it gets no new ones
	stateSpare    = "standby"  // it takes over when the one server that has the service fails
	statePending  = "pending"  // its checks pass, and the engine does not have it yet
	stateFailing  = "failing"  // its checks fail, and it stays since too many others do
	stateFallback = "fallback" // no other server is left, so the manager answers even if its checks fail
	stateDown     = "down"
	stateUnready  = "unready" // its checks do not matter: it may not be added
	stateUnknown  = "unknown" // not checked yet
)

// Member is a server of a policy, as status shows it.
type Member struct {
	lb.MemberReport
	Service *lb.ServiceReport
	drained time.Time // since when it gets no new connections; zero: it does

	hasJustJoined bool
}

// Members returns a row for each server of each policy in the report, with the time at which its drain
// began.
func Members(report *lb.Report, drains []lb.Drain) (list []Member) {
	for i := range report.Services {
		s := &report.Services[i]
		for _, m := range s.Members {
			l := Member{MemberReport: m, Service: s}
			for _, d := range drains { // of two drains the earlier one counts
				if d.Covers(&s.Policy, m.Server) && (l.drained.IsZero() || d.Since.Before(l.drained)) {
					l.drained = d.Since
				}
			}
			list = append(list, l)
		}
	}
	return list
}

// state returns the word for the STATE column of a server in a policy. The first case that applies counts: a
// drain or an unready server hides the result of the check.
func (l Member) state() string {
	switch {
	case l.Manager && l.In && l.Service.InForce == string(lb.ToManager) && (l.Verdict.State == health.Down || l.Reason != "" || l.Draining):
		return stateFallback
	case l.Draining && (l.Active > 0 || l.Unnoticed):
		return stateDraining
	case l.Draining:
		return stateDrained
	case l.Reason != "" && (!l.In || l.Broken) && !l.KeptDespiteFailure:
		return stateUnready
	case l.KeptDespiteFailure:
		return stateFailing
	case l.Verdict.State == health.Down:
		return stateDown
	case l.Spare && l.Verdict.State != health.Unknown:
		return stateSpare
	case l.Pending && l.Verdict.State != health.Unknown:
		return statePending
	case l.Verdict.State == health.Starting:
		return stateStarting
	case l.Verdict.State == health.Up:
		return stateUp
	}
	return stateUnknown
}

// Condition returns the condition of one server in one policy. A server that an operator has drained is ok. If the
// server is not ready, its checks do not matter, and the hint is not about them.
func (l Member) Condition() condition.Condition {
	c := condition.Condition{
		Kind: condition.KindPool, Item: l.Service.Policy.Name(), Node: l.Name, State: l.state(), Severity: condition.Failed,
		Since: l.Since(), Detail: l.Trouble(), Hint: "iwx-node show {node}",
	}
	switch {
	case l.isBlocked() && c.State != stateUnready:
		c.Hint = firewallHint(l.BlockedPort)
	case l.Verdict.State == health.Down && c.State != stateUnready && l.Verdict.Last.Silent():
		c.Hint = nodestatus.SilentHint
	case l.Verdict.State == health.Down && c.State != stateUnready:
		c.Hint = "iwx-lb probe {nodes}"
	case l.Manager:
		c.Hint = "iwx-cluster-setup status"
	}
	switch c.State {
	case stateUp, stateSpare:
		c.Severity, c.Hint = condition.OK, ""
	case stateStarting, stateDraining, stateDrained:
		c.Severity, c.Temporary, c.Hint = condition.OK, true, ""
	case statePending:
		c.Severity, c.Hint = condition.Warning, ""
	case stateUnknown:
		c.Severity, c.Hint = condition.Unknown, ""
	}
	if l.hasJustJoined && l.isOnItsWay() {
		c.Severity, c.Temporary, c.Hint = condition.OK, true, ""
	}
	return c
}

// isOnItsWay reports whether a server has neither entered the pool nor failed its check.
func (l Member) isOnItsWay() bool {
	if l.Verdict.State == health.Down {
		return false
	}
	state := l.state()
	return state == stateUnknown || state == statePending || state == stateUnready && !l.In && !l.Broken
}

// Since returns when the server got its state, zero if that is unknown.
func (l Member) Since() time.Time {
	switch l.state() {
	case stateDraining, stateDrained:
		return l.drained
	case stateUnready:
		return time.Time{} // its causes show their own times
	}
	return l.Verdict.Since
}

// Trouble returns why the server gets no connections, or may soon get none; "" if all is well.
func (l Member) Trouble() string {
	if state := l.state(); l.Reason != "" && state != stateUp && state != stateStarting {
		return l.Reason
	}
	if l.isBlocked() {
		return fmt.Sprintf("a firewall blocks port %d, where its relay listens", l.BlockedPort.Port)
	}
	if l.ListensAt.IsValid() {
		return fmt.Sprintf("it listens at %s, but not on the address %s, which the balancer uses", l.ListensAt, l.Addr.Addr())
	}
	return l.Verdict.Last.Reason
}

// isBlocked reports whether a firewall is why the server's check fails.
func (l Member) isBlocked() bool {
	return l.BlockedPort.Port != 0
}

// firewallHint returns the rule that a server needs for its relay.
func firewallHint(blocked lb.BlockedPort) string {
	return fmt.Sprintf("on {nodes} and at your provider, allow TCP port %d from %s; with ufw: ufw allow from %[2]s to any port %[1]d proto tcp",
		blocked.Port, blocked.From)
}

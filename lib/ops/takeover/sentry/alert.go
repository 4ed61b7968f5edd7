package sentry

import (
	"context"
	"slices"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	lbclient "iwx/lib/ops/balancer/client"
	"iwx/lib/ops/status"
	"iwx/lib/sys/lists"
)

// leaveToStandby is how long the witness leaves the alert to a standby that is running, which knows more. After that
// it sends its own, in case the standby's has not arrived.
const leaveToStandby = 10 * time.Minute

// Alerter returns a node's alerter, which only reports a manager that is silent or hangs, and a refused failover.
// It sends nothing unless the node's profile has the settings for alerts. Earlier interruptions, such as restarts
// and switchovers, must not silence the alert for a real loss.
func (s *Sentry) Alerter() *status.Alerter {
	spec := func() alert.Spec {
		spec := alert.Of(s.Keeper.Desired())
		spec.Delay -= spec.Delay / 6 // a node needs up to 25 s to notice a power cut
		if s.Report().Decision.State == failover.Refused {
			spec.Delay = 0
		}
		return spec
	}
	return &status.Alerter{Server: s.Server, Log: s.Log, Spec: spec, Every: checkOften, Rule: alert.Rule{Each: true}, Find: s.situation}
}

// situation returns what this node knows about a manager that cannot report its own trouble.
func (s *Sentry) situation(ctx context.Context) (*alert.Situation, error) {
	contact, err := s.Server.Store.Contact(ctx)
	if err != nil {
		return nil, err
	}
	id, err := s.Server.Store.Identity(ctx)
	if err != nil {
		return nil, err
	}
	spec, view, health, decision := s.spec(), s.view(), s.health(), s.Report().Decision
	situation := &alert.Situation{Manager: s.Server.ManagerName()}
	name := situation.Manager
	if name == "" { // An earlier version does not tell its name.
		situation.Manager = id.Manager.Addr().String()
		name = "the manager at " + situation.Manager
	}

	// A manager reports the faults of its MariaDB itself, with any refusal. It may be unable to if its disk has failed,
	// or if it has stopped reporting its test writes.
	diskFails := health.ReadOnly || health.Writes.Disk
	hangs := view.Answers && view.Unwritten >= failover.WriteSuspect && (diskFails || health == failover.Health{})
	refused := decision.State == failover.Refused && (!view.Answers || diskFails)
	silent := !contact.SilentAt.IsZero() && view.Away <= 0
	if !hangs && !refused && !silent {
		return situation, nil
	}
	if spec.Armed() {
		situation.Standby = spec.Servers[failover.Standby-1].Name
		situation.Conditions = []condition.Condition{s.failoverCondition(ctx, &spec, situation)}
	}

	cause := condition.Condition{
		Kind: condition.KindManager, Node: situation.Manager, State: "does not answer", Severity: condition.Failed,
		Since: contact.SilentAt, Detail: contact.Error, Headline: name + " does not answer",
		Hint: "check the power and network of " + name + "; if it is lost, run on the standby: iwx-standby promote",
	}
	if hangs {
		cause.Since = s.Server.Now().Add(-view.Unwritten)
	}
	running := failover.Answers(ctx, id.Manager)
	if running {
		cause.Hint = name + " is running, but iwx-queued does not answer; log in there, and run: iwx-cluster-setup status"
	}
	if diskFails {
		cause.Detail = health.Cause()
		cause.Headline, cause.Hint = name+" cannot write to its disk", "on "+name+", or at its console: dmesg"
	}
	if diskFails && !silent {
		cause.State = "broken"
	}
	situation.Conditions = append(situation.Conditions, cause)
	if running || !s.isCutOff(ctx, &spec) {
		situation.Conditions = append(situation.Conditions, s.failedSelfTests(ctx)...)
	}
	return situation, nil
}

// failoverCondition returns the state of the armed failover. On the witness, it also sets situation.Hold.
func (s *Sentry) failoverCondition(ctx context.Context, spec *failover.Spec, situation *alert.Situation) condition.Condition {
	c := condition.Condition{Kind: condition.KindFailover, Node: situation.Standby, State: string(failover.Waiting)}
	if spec.Role == failover.Standby {
		decision := s.Report().Decision
		if decision.State == "" {
			c.Detail = "the standby has only just started"
			return c
		}
		c.State, c.Detail, c.Hint = string(decision.State), decision.Reason, decision.Hint
		if decision.State == failover.Refused {
			c.Severity = condition.Failed
		}
		return c
	}
	c.State, c.Hint = string(failover.NotReady), "on "+situation.Standby+": iwx-standby status"
	_, err := spec.Call(ctx, failover.Standby, failover.Ask)
	switch {
	case err == nil:
		c.Detail, situation.Hold = "the standby is running, but has not taken over; its own alert says why", leaveToStandby
	case s.failoverBegun(): // The standby's daemon stops during a takeover.
		c.Detail, situation.Hold = "the standby has begun to take over, but has not finished", leaveToStandby
	default:
		c.Detail = "the standby does not answer either"
	}
	return c
}

// isCutOff reports whether the fault may lie in this node's own network: the other server of the ring does not
// answer, or still reaches the manager.
func (s *Sentry) isCutOff(ctx context.Context, spec *failover.Spec) bool {
	if !spec.Armed() {
		return false
	}
	other := failover.Witness
	if spec.Role == failover.Witness {
		other = failover.Standby
	}
	testimony, err := spec.Call(ctx, other, failover.Ask)
	return err != nil || testimony.Answers
}

// failedSelfTests returns the steps of this node's self-test that fail for lack of the manager. They show whether the
// sites are down, or only the manager's daemon.
func (s *Sentry) failedSelfTests(ctx context.Context) []condition.Condition {
	return lists.Filter(lbclient.SelfTests(ctx, s.Server), func(c condition.Condition) bool {
		return c.Kind == condition.KindSelfTest && slices.Contains([]string{condition.PartShare, condition.PartDatabase}, c.Item)
	})
}

package sentry

import (
	"context"

	"iwx/lib/alert"
	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	"iwx/lib/ops/status"
)

// Alerter returns a node's alerter, which only reports a silent manager and a refused failover. It sends nothing unless
// the node's profile has the settings for alerts. Earlier interruptions, such as restarts and switchovers, must not
// silence the alert for a real loss.
func (s *Sentry) Alerter() *status.Alerter {
	spec := func() alert.Spec {
		spec := alert.Of(s.Keeper.Desired())
		spec.Delay -= spec.Delay / 6 // a node needs up to 25 s to notice a power cut
		if s.Report().Decision.State == failover.Refused {
			spec.Delay = 0
		}
		return spec
	}
	return &status.Alerter{Server: s.Server, Log: s.Log, Spec: spec, Every: checkOften, Rule: alert.Rule{Each: true}, Find: s.conditions}
}

// conditions returns the problems that a node reports itself.
func (s *Sentry) conditions(ctx context.Context) (list []condition.Condition, drained func(string) bool, err error) {
	decision := s.Report().Decision
	health := s.health() // A broken manager adds the refusal to its own alert, unless it cannot record reports.
	if decision.State == failover.Refused && (!s.view().Answers || health.ReadOnly) {
		list = append(list, condition.Condition{Kind: condition.KindFailover, State: string(decision.State), Severity: condition.Failed, Detail: decision.Reason, Hint: decision.Hint})
	}
	contact, err := s.Server.Store.Contact(ctx)
	if err != nil || contact.SilentAt.IsZero() || s.view().Away > 0 {
		return list, nil, err
	}
	id, err := s.Server.Store.Identity(ctx)
	if err != nil {
		return nil, nil, err
	}
	silent := condition.Condition{
		Kind: condition.KindManager, Node: id.Manager.Addr().String(), State: "does not answer", Severity: condition.Failed, Since: contact.SilentAt, Detail: contact.Error,
		Hint: "check the manager's power and network; if it is lost, run on the standby: iwx-standby promote",
	}
	if decision.State == failover.Waiting || decision.State == failover.Paused {
		silent.Detail += "; automatic failover is " + string(decision.State) + ": " + decision.Reason
	}
	return append(list, silent), nil, nil
}

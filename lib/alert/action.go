package alert

import (
	"cmp"
	"slices"

	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Action says what iwx is doing about an incident, or why it is doing nothing.
type Action struct {
	Lines []string // a sentence each
	Hints []string // the commands that would let a failover proceed
}

// actionFor returns the action for an incident. It is empty if iwx has no remedy for that kind.
func (s *Situation) actionFor(incident *Incident) (action Action) {
	lost := slices.ContainsFunc(incident.Cause.conditions, isLostManager)
	broken := incident.has(condition.UnwritableMariaDB)
	if !lost && !broken {
		return s.balancerAction(incident)
	}
	decision := lists.Find(s.Conditions, func(c condition.Condition) bool { return c.Kind == condition.KindFailover })
	if s.Database.Restarting {
		action.Lines = append(action.Lines, "iwx keeps trying to start MariaDB.")
	}
	switch {
	case decision != nil:
		action.Lines = append(action.Lines, s.describeFailover(decision, lost))
		action.Hints = hintsOf(*decision)
	case lost || s.Standby != "":
		action.Lines = append(action.Lines, "Automatic failover is not armed, so no server takes over by itself.")
	}
	return action
}

// describeFailover says what an armed failover is doing about a manager that is lost, or else broken.
func (s *Situation) describeFailover(decision *condition.Condition, lost bool) string {
	standby := cmp.Or(s.Standby, "the standby")
	subject := "Automatic failover to " + standby
	state := failover.State(decision.State)
	switch {
	case state == failover.Promote, state == failover.Running:
		return subject + " is under way."
	case state == failover.Waiting:
		return subject + " is armed, and is waiting: " + decision.Detail + "."
	case state == failover.Paused:
		return subject + " is not acting, because it is paused. To resume it: iwx-standby failover resume"
	case state != failover.Ready:
		return subject + " is not acting: " + decision.Detail + "."
	case lost:
		return subject + " is armed, but is not acting: " + s.Manager + " still accepts connections, so it does not count as lost."
	case !s.ReplacesBroken:
		return subject + " is not acting: it is armed only for a lost manager, and " + s.Manager + " still answers."
	}
	return subject + " is armed, but is not acting: " + standby + " has not found a fault that a takeover would cure."
}

// balancerAction says where the visitors of a faulty server go.
func (s *Situation) balancerAction(incident *Incident) Action {
	server := incident.Cause.Server
	serving := s.webServers("up", "starting")
	switch {
	case incident.Effect == Up && slices.Contains(s.webServers("down", "unready"), server):
		return Action{Lines: []string{
			"iwx keeps visitors away from " + server + " until it recovers, and sends them to " + human.JoinAtMost(serving, 4) + ".",
		}}
	case incident.Effect == Partly && !incident.Cause.has(condition.FailedSelfTests) && !incident.Cause.has(condition.StoppedNFS):
		action := Action{Lines: []string{server + " still gets visitors."}}
		if slices.ContainsFunc(serving, func(other string) bool { return other != server }) {
			action.Hints = []string{"to keep them away: iwx-lb drain " + server}
		}
		return action
	}
	return Action{}
}

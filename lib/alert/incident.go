package alert

import (
	"slices"

	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
)

// Incident is a problem together with those that only follow from it.
type Incident struct {
	Effect       Effect
	Cause        *Problem
	Action       Action
	Consequences []*Problem
}

// Incidents sorts the problems of a situation into incidents, in the order of their causes' severity.
func Incidents(s *Situation) []*Incident {
	problems := s.problems()
	var incidents []*Incident
	byCause := map[*Problem]*Incident{}
	for _, p := range problems {
		if causeOf(p, problems) == nil {
			byCause[p] = &Incident{Cause: p}
			incidents = append(incidents, byCause[p])
		}
	}
	for _, p := range problems {
		if root := rootOf(p, problems); root != p {
			byCause[root].Consequences = append(byCause[root].Consequences, p)
		}
	}
	for _, incident := range incidents {
		incident.Effect = s.effectOf(incident)
		incident.Action = s.actionFor(incident)
	}

	// One incident cannot promise that the sites are up while another harms them.
	if worstEffect(incidents) > Up {
		for _, incident := range incidents {
			if incident.Effect == Up {
				incident.Effect = NoClaim
			}
		}
	}
	return incidents
}

// causeOf returns the problem that p follows from, or nil unless all of p's conditions are explained.
func causeOf(p *Problem, problems []*Problem) (cause *Problem) {
	for _, c := range p.conditions {
		at := slices.IndexFunc(problems, func(other *Problem) bool { return other != p && other.explains(c, p.Server) })
		if at < 0 {
			return nil
		}
		if cause == nil {
			cause = problems[at]
		}
	}
	return cause
}

// explains reports whether a condition of a server follows from the problem.
func (p *Problem) explains(c condition.Condition, server string) bool {
	return slices.ContainsFunc(p.conditions, func(cause condition.Condition) bool {
		return c.FollowsFrom(cause, server == p.Server)
	})
}

// rootOf returns the first cause of p, which may be p itself.
func rootOf(p *Problem, problems []*Problem) *Problem {
	if cause := causeOf(p, problems); cause != nil {
		return rootOf(cause, problems)
	}
	return p
}

// problems returns the cause and its consequences.
func (i *Incident) problems() []*Problem { return append([]*Problem{i.Cause}, i.Consequences...) }

// has reports whether the cause or a consequence has a condition that matches the pattern.
func (i *Incident) has(pattern condition.Pattern) bool {
	return slices.ContainsFunc(i.problems(), func(p *Problem) bool { return p.has(pattern) })
}

var refusedFailover = condition.Pattern{Kind: condition.KindFailover, States: []string{string(failover.Refused)}}

// isNews reports whether one of the incident's problems deserves a message. Most consequences do not, but some
// change what visitors get, or what the administrator has to do.
func (i *Incident) isNews(p *Problem) bool {
	if p == i.Cause {
		return true
	}
	if p.has(condition.FailedSelfTests) {
		return !i.has(condition.UnwritableDatabase)
	}
	return slices.ContainsFunc([]condition.Pattern{
		refusedFailover,
		condition.UnwritableDatabase,
		{Kind: condition.KindPool, States: condition.EmptyWebPool.States},
		{Kind: condition.KindDiskUsage},
	}, p.has)
}

// isLostManager reports whether c is a node's report that the manager is silent or hangs. A manager whose own API
// does not answer has the same condition, but without a node.
func isLostManager(c condition.Condition) bool {
	return condition.FailedManager.Matches(c) && c.Node != ""
}

package alert

import (
	"slices"

	"iwx/lib/condition"
	"iwx/lib/lb/health"
	"iwx/lib/sys/lists"
)

// Effect is what the visitors of the sites get, as far as that has been observed.
type Effect int

// The effects, from the least to the most harmful. Told stores their values.
const (
	NoClaim Effect = iota // the incident does not concern visitors, or nothing shows how it does
	Up
	Partly
	ReadOnly
	MaybeDown
	Down
)

func (e Effect) String() string {
	return [...]string{"", "Sites are up", "Some visits may fail", "Sites cannot save data", "Sites may be down", "Sites are down"}[e]
}

func worstEffect(incidents []*Incident) (worst Effect) {
	for _, incident := range incidents {
		worst = max(worst, incident.Effect)
	}
	return worst
}

// SitesAreUp reports whether a server passes the checks of a web pool, and no incident harms visitors.
func (s *Situation) SitesAreUp() bool {
	return s.webServers("up", "starting") != nil && worstEffect(Incidents(s)) <= Up
}

// webServers returns the servers that have one of the states in a web pool.
func (s *Situation) webServers(states ...string) (names []string) {
	for _, c := range s.Conditions {
		if condition.WebPool.Matches(c) && c.Node != "" && slices.Contains(states, c.State) {
			names = lists.AppendNew(names, c.Node)
		}
	}
	return names
}

// effectOf returns the worst effect among the conditions of an incident.
func (s *Situation) effectOf(incident *Incident) (worst Effect) {
	for _, p := range incident.problems() {
		for _, c := range p.conditions {
			worst = max(worst, s.effectOfCondition(c, p.Server, incident))
		}
	}
	return worst
}

// effectOfCondition returns what one condition of a server shows about visitors.
func (s *Situation) effectOfCondition(c condition.Condition, server string, incident *Incident) Effect {
	selfTestFails := incident.has(condition.Pattern{Kind: condition.KindSelfTest})
	switch {
	case isLostManager(c):
		if selfTestFails {
			return Down
		}
		return MaybeDown // The balancer, the share and the databases may all be elsewhere.
	case isBooting(c):
		return MaybeDown // The standby may have taken over.
	case condition.UnwritableDatabase.Matches(c):
		return s.effectOfDatabase(condition.UnwritableMariaDB.Matches(c) || selfTestFails)
	case c.Kind == condition.KindSelfTest && c.Item == condition.PartDatabase && incident.has(condition.UnwritableDatabase):
		return NoClaim // The database's own condition says more.
	case c.Kind == condition.KindSelfTest && !(health.Step{Part: c.Item}).Web():
		return NoClaim
	case condition.FailedSelfTests.Matches(c):
		if c.Item == condition.PartWeb || c.Item == condition.PartShare {
			return Down
		}
		return Partly // Only some sites need that version of PHP, a database or sessions.
	case condition.FailedPoolCheck.Matches(c) && condition.WebPool.Matches(c):
		return MaybeDown // Other pages may work.
	case condition.EmptyWebPool.Matches(c):
		if s.webServers("up", "starting", "fallback") != nil {
			return MaybeDown // There is a fallback, or another pool has a server.
		}
		return Down
	case condition.UnreachableNode.Matches(c):
		return s.effectOfLosing(server, "failing") // If it passes its checks, then only its daemon is away.
	case condition.WebPool.Matches(c) && c.Severity == condition.Failed:
		return s.effectOfLosing(server, "failing")
	case condition.BrokenMount.Matches(c), condition.SilentWebServer.Matches(c), condition.StoppedWebServer.Matches(c),
		condition.FailedSelfTest.Matches(c):
		return s.effectOfLosing(server, "failing", "up", "starting")
	}
	return NoClaim
}

// effectOfDatabase returns the effect of a database server that is not writable. certain is false if the fault may lie
// only between it and the manager.
func (s *Situation) effectOfDatabase(certain bool) Effect {
	switch {
	case !s.Database.Used:
		return NoClaim
	case !s.Database.Down:
		return ReadOnly
	case certain:
		return Down
	}
	return MaybeDown
}

// effectOfLosing returns the effect of a server that cannot serve. harmful lists the states in which it still gets
// visitors, and fails them.
func (s *Situation) effectOfLosing(server string, harmful ...string) Effect {
	switch {
	case slices.Contains(s.webServers(harmful...), server):
		return Partly
	case s.webServers("up", "starting") != nil:
		return Up
	}
	return NoClaim
}

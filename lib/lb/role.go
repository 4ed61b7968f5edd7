package lb

import (
	"maps"
	"slices"
)

// Weights, members and drains are stored under a server's lasting ID, or under ManagerID if they belong to the manager's
// role. Everything else in this package knows the manager only as ManagerID. ForManager and ForStorage convert between
// the two forms, so a change of roles rewrites nothing.

// ForManager returns a stored setup as it applies while the server with this ID is the manager. If both that server and
// the role have a weight, the role's counts.
func (s Setup) ForManager(server string) Setup {
	s.Policies = slices.Clone(s.Policies)
	for i := range s.Policies {
		policy := &s.Policies[i]
		if weight, given := policy.Weights[server]; given {
			policy.Weights = maps.Clone(policy.Weights)
			delete(policy.Weights, server)
			if _, roleHasWeight := policy.Weights[ManagerID]; !roleHasWeight {
				policy.Weights[ManagerID] = weight
			}
		}
		if slices.Contains(policy.Only, server) {
			policy.Only = replaceMember(policy.Only, server, ManagerID)
		}
		if _, given := policy.Weights[ManagerID]; given && !policy.HasMember(ManagerID) {
			policy.Weights = maps.Clone(policy.Weights)
			delete(policy.Weights, ManagerID)
		}
	}

	stored := s
	s.Drains = nil
	for _, drain := range stored.Drains {
		if drain.Server == server && stored.hasDrain(ManagerID, drain.Service) {
			continue
		}
		if drain.Server == server {
			drain.Server = ManagerID
		}
		s.Drains = append(s.Drains, drain)
	}
	return s
}

// ForStorage is the reverse of ForManager. before is the stored setup from which s was derived.
//
// What named the server before still does. A new weight or drain of the manager belongs to its role, unless sites are
// routed to servers: a share of the sites stays with the server, since a move would empty its caches. A list of several
// members names servers, and a policy for the manager alone stays with the role.
func (s Setup) ForStorage(server string, before Setup) Setup {
	s.Policies = slices.Clone(s.Policies)
	for i := range s.Policies {
		policy := &s.Policies[i]
		var old Policy
		if found := slices.IndexFunc(before.Policies, func(p Policy) bool { return p.Key() == policy.Key() }); found >= 0 {
			old = before.Policies[found]
		}
		pinned := policy.Scheduler == BySite && !slices.Equal(policy.Only, []string{ManagerID})
		policy.storeWeight(server, &old, pinned)
		if slices.Contains(policy.Only, ManagerID) {
			ids := storedAs(server, slices.Contains(old.Only, server), slices.Contains(old.Only, ManagerID), len(policy.Only) > 1)
			policy.Only = replaceMember(policy.Only, ManagerID, ids...)
		}
	}

	drains := s.Drains
	s.Drains = nil
	for _, drain := range drains {
		if drain.Server != ManagerID {
			s.Drains = append(s.Drains, drain)
			continue
		}
		namedServer, namedRole := before.hasDrain(server, drain.Service), before.hasDrain(ManagerID, drain.Service)
		for _, id := range storedAs(server, namedServer, namedRole, s.RoutesBySite()) {
			drain.Server = id
			s.Drains = append(s.Drains, drain)
		}
	}
	return s
}

// storeWeight moves the manager's weight to the key under which it is stored.
func (p *Policy) storeWeight(server string, old *Policy, pinned bool) {
	ownWeight, namedServer := old.Weights[server]
	roleWeight, namedRole := old.Weights[ManagerID]
	weight, given := p.Weights[ManagerID]
	p.Weights = maps.Clone(p.Weights)
	switch {
	case given && (pinned || namedServer && !namedRole):
		delete(p.Weights, ManagerID)
		p.Weights[server] = weight
	case given && namedServer: // The role's weight hides the server's own, which applies again when it is a node.
		p.Weights[server] = ownWeight
	case namedRole && !old.HasMember(ManagerID) && !old.HasMember(server) && !p.HasMember(ManagerID): // It was not shown.
		p.Weights = withWeight(p.Weights, ManagerID, roleWeight)
	}
}

// withWeight adds a weight to a map, which may be nil.
func withWeight(weights map[string]int, id string, weight int) map[string]int {
	if weights == nil {
		weights = map[string]int{}
	}
	weights[id] = weight
	return weights
}

// storedAs returns the IDs under which something of the manager's is stored, given what it has named so far.
func storedAs(server string, namedServer, namedRole, pinned bool) []string {
	switch {
	case pinned, namedServer && !namedRole:
		return []string{server}
	case namedServer:
		return []string{server, ManagerID}
	}
	return []string{ManagerID}
}

// replaceMember returns a sorted copy of the members, with others in place of one.
func replaceMember(members []string, old string, others ...string) []string {
	members = slices.DeleteFunc(slices.Clone(members), func(id string) bool { return id == old })
	members = append(members, others...)
	slices.Sort(members)
	return slices.Compact(members)
}

// hasDrain reports whether the setup has a drain for exactly this server and service.
func (s *Setup) hasDrain(server, service string) bool {
	return slices.ContainsFunc(s.Drains, func(d Drain) bool { return d.Server == server && d.Service == service })
}

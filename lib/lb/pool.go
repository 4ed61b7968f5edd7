package lb

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/lb/health"
)

// View is the input of Desired: the state of everything at one moment.
type View struct {
	Setup    Setup
	Servers  []Server                  // by name
	Verdicts map[string]health.Verdict // by TargetID; a missing one is unknown
	Actual   Table                     // what the engine has: servers with an unknown verdict stay as they are
	Now      time.Time
}

// Desired returns what the engine should have, and the state of every policy. It is a
// pure function.
//
// A server takes traffic while its check passes, see takesNew. A hard failure takes it out. Soft
// failures take out at most half of a pool, those that fail for longest: that a check is wrong
// everywhere is more likely than that the whole cluster is. A server with a fault that checks do not
// find gets no new connections while others can take them. A drained server keeps weight
// 0, and its connections while it can answer them. When no server is left for new
// connections, the policy's fallback is in force. While balancing is stopped, the manager
// alone has everything; with an external balancer, the engine has nothing.
func (v *View) Desired() (Table, []ServiceReport) {
	pools := make([]*pool, len(v.Setup.Policies))
	for i := range v.Setup.Policies {
		pools[i] = v.pool(&v.Setup.Policies[i])
	}
	chooseOneServer(pools)

	table, reports := Table{}, make([]ServiceReport, len(pools))
	for i, pool := range pools {
		p := pool.policy
		servers, fallback := pool.servers()
		if !v.Setup.External {
			table[p.Key()] = Virtual{
				Name: p.String(), Scheduler: p.Scheduler, Persistence: p.Persistence,
				Forwarding: pool.forwarding, Proxy: p.Check.Proxy, HTTP: p.Check.Kind == health.HTTP, Servers: servers,
			}
		}
		reports[i] = ServiceReport{Policy: *p, Members: make([]MemberReport, len(pool.members)), InForce: string(fallback)}
		for j, m := range pool.members {
			r := MemberReport{
				Server: m.ID, Name: m.Name, Addr: m.used.addr, Manager: m.Manager, Verdict: m.verdict,
				Reason: m.reason, Broken: m.fault != faultless, Draining: m.draining, Kept: m.kept, Spare: m.spare, In: m.in, Weight: m.had.Weight,
			}
			for _, d := range m.others {
				r.Others = append(r.Others, d.addr)
			}
			r.Pending = !v.Setup.External && v.Actual != nil && r.Weight == 0 && servers[r.Addr].Weight > 0
			reports[i].Members[j] = r
		}
	}
	return table, reports
}

// pool has the servers of one policy.
type pool struct {
	view       *View
	policy     *Policy
	forwarding Forwarding
	members    []*member
}

// member is one server in a pool.
type member struct {
	*Server
	used   destination
	others []destination
	in     bool // the engine has it
	had    Real // the values that the engine has

	// What is known about it.
	verdict   health.Verdict
	condition condition
	fault     faultiness
	reason    string // why it should get no new connections although its checks pass
	weight    int    // by the policy
	draining  bool

	// What follows for it beside the others.
	kept    bool // it fails softly or has a fault, and gets new connections since too few others can take them
	avoided bool // it has a fault, and others get its new connections
	spare   bool // it waits until the one server of its policy fails
}

// condition says whether a member works, by its checks and its mounts.
type condition int

const (
	excluded   condition = iota // it may not be added yet, or cannot be reached
	failedHard                  // no rule keeps it
	failedSoft                  // a rule may keep it
	healthy
)

// faultiness orders the faults that checks do not find.
type faultiness int

const (
	faultless faultiness = iota
	outdated             // Server.Outdated: some sites may be missing
	broken               // Server.Broken: the service fails its clients
)

// takesNew decides whether the server takes traffic: whether the policy's clients get new connections to it.
func (m *member) takesNew() bool { return m.wanted() && (m.condition == healthy || m.kept) }

// wanted reports whether the member should get new connections while it works.
func (m *member) wanted() bool { return m.weight > 0 && !m.draining && !m.avoided && !m.spare }

// stays reports whether the engine should have the member.
//
// A server that gets no new connections keeps those that it has, even if it fails: a
// service that shuts down refuses new connections and finishes the old ones, and a dead one
// resets them. Only a server that does not answer at all is taken out, so that its
// connections do not hang.
func (m *member) stays() bool {
	answers := m.verdict.Last.Outcome != health.TimedOut && m.verdict.Last.Outcome != health.Unreachable
	return m.condition == healthy || m.kept || m.in && !m.wanted() && m.condition > excluded && answers
}

// mayBeIn reports whether the engine has the member already, or may get it.
func (m *member) mayBeIn() bool { return m.in || m.Unfit == "" && m.Unready == "" }

// pool returns the servers of a policy as they are now, and decides which of them take new connections.
func (v *View) pool(p *Policy) *pool {
	pool := &pool{view: v, policy: p, forwarding: v.Setup.forwarding(p)}
	for i := range v.Servers {
		if s := &v.Servers[i]; p.hasMember(s.ID) {
			pool.members = append(pool.members, v.member(p, s, pool.forwarding))
		}
	}
	able := pool.keepHalf()
	pool.avoidFaulty(able)
	return pool
}

// member returns a server of a policy with all that is known about it.
func (v *View) member(p *Policy, s *Server, f Forwarding) *member {
	m := &member{Server: s, reason: cmp.Or(s.Unfit, s.Broken[p.Service], s.Unready)}
	switch {
	case s.Broken[p.Service] != "":
		m.fault = broken
	case s.Outdated != "" && p.Check.Kind.Web():
		m.fault, m.reason = outdated, cmp.Or(m.reason, s.Outdated)
	}
	destinations := s.destinations(p, f)
	if len(destinations) == 0 {
		m.reason = "it has no address of the family of " + p.VIP.String()
		return m
	}
	chosen := v.choose(p, s, destinations)
	m.used, m.others = destinations[chosen], slices.Delete(slices.Clone(destinations), chosen, chosen+1)
	m.verdict = v.verdict(p, s, m.used)
	m.had, m.in = v.Actual[p.Key()].Servers[m.used.addr]
	switch {
	case !m.in && (s.Unready != "" || m.verdict.State == health.Unknown):
		m.condition = excluded
	case m.verdict.State == health.Down && m.verdict.Hard:
		m.condition = failedHard
	case m.verdict.State == health.Down, s.Unfit != "":
		m.condition = failedSoft
	default:
		m.condition = healthy
	}
	m.weight, m.draining = p.weight(s.ID), v.Setup.drains(p, s.ID)
	return m
}

// keepHalf keeps servers that fail softly: of those that could take new connections, such failures take out
// no more than half. It returns the number of these servers. A service that has not worked yet, as before its
// first site, does not count while another one works.
func (p *pool) keepHalf() (able int) {
	var failing []*member
	ready := slices.ContainsFunc(p.members, func(m *member) bool { return m.wanted() && m.condition == healthy })
	for _, m := range p.members {
		if !m.wanted() || m.condition < failedSoft || ready && m.verdict.New {
			continue
		}
		able++
		if m.condition == failedSoft {
			failing = append(failing, m)
		}
	}
	// Take out those that may not serve anyway, and then those that fail for longest.
	slices.SortStableFunc(failing, func(a, b *member) int {
		return cmp.Or(trueFirst(!a.mayBeIn(), !b.mayBeIn()), a.verdict.Since.Compare(b.verdict.Since))
	})
	for _, m := range failing[min(able/2, len(failing)):] {
		m.kept = m.mayBeIn()
	}
	return able
}

// avoidFaulty gives members with a fault no new connections while better ones can take them, the worst first.
// For a broken service, a single better one is enough, if only the manager as the fallback. Outdated servers are
// avoided only as long as a third of the able ones is left: after a faulty entry, all nodes can be halted.
func (p *pool) avoidFaulty(able int) {
	var takers []*member
	fallback := false // the manager would be better than a broken service
	for _, m := range p.members {
		if m.takesNew() {
			takers = append(takers, m)
		}
		fallback = fallback || m.Manager && m.condition == healthy && m.fault < broken && p.policy.Fallback == ToManager
	}
	slices.SortStableFunc(takers, func(a, b *member) int { return cmp.Compare(b.fault, a.fault) })
	left := len(takers)
	for i, m := range takers {
		if m.fault == faultless {
			break
		}
		isBetter := func(other *member) bool { return other.fault < m.fault && other.condition >= m.condition }
		better := slices.ContainsFunc(takers[i:], isBetter) || m.fault == broken && fallback
		m.avoided = better && (m.fault == broken || 3*(left-1) >= able)
		m.kept = !m.avoided
		if m.avoided {
			left--
		}
	}
}

// choose returns the index of the destination of a server: the first that works; before
// anything is known, the engine's present one; else the last.
func (v *View) choose(p *Policy, s *Server, destinations []destination) int {
	works := func(d destination) bool {
		state := v.verdict(p, s, d).State
		return state == health.Up || state == health.Starting
	}
	inUse := func(d destination) bool {
		_, in := v.Actual[p.Key()].Servers[d.addr]
		return in && v.verdict(p, s, d).State == health.Unknown
	}
	for _, suits := range []func(destination) bool{works, inUse} {
		if i := slices.IndexFunc(destinations, suits); i >= 0 {
			return i
		}
	}
	return len(destinations) - 1
}

func (v *View) verdict(p *Policy, s *Server, d destination) health.Verdict {
	verdict := v.Verdicts[TargetID(p.Key(), s.ID, d.addr)]
	verdict.State = cmp.Or(verdict.State, health.Unknown)
	return verdict
}

// trueFirst compares for a sorting order in which true comes before false.
func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// chooseOneServer leaves a single server to the policies that allow one at a time. If it can,
// it is the same for all of them, because delivery, POP3 and IMAP write to one mailbox: the
// server that works for most of these services; of several, the server with most of them
// now, so that nothing moves back; then the one with the greatest weight.
func chooseOneServer(pools []*pool) {
	type claim struct {
		works  int // policies for which the server works
		has    int // policies that send it new connections now
		weight int // its greatest one
	}
	claims := map[string]claim{} // by server
	able := map[*pool][]*member{}
	for _, p := range pools {
		for _, m := range p.members {
			if !p.policy.OneServer || !m.takesNew() {
				continue
			}
			able[p] = append(able[p], m)
			c := claims[m.ID]
			if !m.kept {
				c.works++
			}
			if m.had.Weight > 0 {
				c.has++
			}
			c.weight = max(c.weight, m.weight)
			claims[m.ID] = c
		}
	}
	for _, members := range able {
		slices.SortStableFunc(members, func(a, b *member) int {
			x, y := claims[a.ID], claims[b.ID]
			return cmp.Or(trueFirst(!a.kept, !b.kept), cmp.Compare(y.works, x.works), cmp.Compare(y.has, x.has), cmp.Compare(y.weight, x.weight))
		})
		for _, m := range members[1:] {
			m.spare = true
		}
	}
}

// servers returns what the engine should have for the pool, and the fallback in force, ""
// for none.
func (p *pool) servers() (servers map[netip.AddrPort]Real, fallback Fallback) {
	servers = map[netip.AddrPort]Real{}
	if p.view.Setup.Stopped {
		p.addManager(servers)
		return servers, ToManager
	}
	serving := false
	for _, m := range p.members {
		if !m.stays() {
			continue
		}
		weight := 0
		if m.takesNew() {
			weight, serving = p.startingWeight(m), true
		}
		servers[m.used.addr] = m.real(weight)
	}
	if serving {
		return servers, ""
	}
	switch p.policy.Fallback {
	case ToManager:
		p.addManager(servers)
	case ToAll: // except those that more than a failed check keeps out
		for _, m := range p.members {
			if m.wanted() && m.condition > excluded && m.mayBeIn() {
				servers[m.used.addr] = m.real(p.steps(m.weight))
			}
		}
	}
	return servers, p.policy.Fallback
}

// startingWeight returns the weight of a member, reduced during its slow start.
func (p *pool) startingWeight(m *member) int {
	share := 100
	if m.verdict.State == health.Starting {
		// In steps of ten percent, so that a slow start takes ten changes.
		share = m.verdict.Share(p.policy.Check.Slow, p.view.Now) / 10 * 10
	}
	return p.steps(m.weight * share / 100)
}

// steps rounds a weight as the scheduler needs it, to at least one step.
func (p *pool) steps(weight int) int {
	step := 1
	if p.policy.Scheduler == "sh" && p.forwarding != Proxy {
		step = HashStep
	}
	return max(step, (weight+step/2)/step*step)
}

// real returns the member for the engine.
func (m *member) real(weight int) Real {
	return Real{Name: m.Name, Weight: weight, Local: m.Manager, Proxy: m.used.proxy}
}

// addManager has the manager answer, even if it is no member of the policy.
func (p *pool) addManager(servers map[netip.AddrPort]Real) {
	for i := range p.view.Servers {
		s := &p.view.Servers[i]
		destinations := s.destinations(p.policy, p.forwarding)
		if s.Manager && len(destinations) > 0 {
			d := destinations[p.view.choose(p.policy, s, destinations)]
			weight := cmp.Or(p.policy.weight(s.ID), DefaultWeight)
			servers[d.addr] = Real{Name: s.Name, Weight: weight, Local: true, Proxy: d.proxy}
		}
	}
}

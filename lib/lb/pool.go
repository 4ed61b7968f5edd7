package lb

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/sys/lists"
)

// View is the input of Desired: the state of everything at one moment.
type View struct {
	Setup    Setup
	Servers  []Server                  // by name
	Verdicts map[string]health.Verdict // by TargetID; a missing one is unknown
	Actual   Table                     // what the engine has: servers with an unknown verdict stay as they are
	Now      time.Time

	SharePorts bool // the setting lb.share_ports
}

// Desired returns the table that the engine should have, and a report for every policy. It is a pure function.
//
// The rules are:
//   - A server gets new connections while its check passes. A hard failure takes it out.
//   - A self-test that fails unlike those of other servers is a soft failure.
//   - Soft failures take out at most half of a pool, the oldest failures first: a wrong check is more likely
//     than the failure of all servers.
//   - A broken or outdated server gets no new connections while others can take them.
//   - A drained server has weight 0, and keeps its connections while it answers.
//   - When no server is left for new connections, the policy's fallback applies.
//   - While balancing is stopped, only the manager is used. With an external balancer, the table is empty.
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
		var side uint16
		if v.SharePorts && pool.forwarding == Proxy {
			side = SidePort(p.Port)
		}
		if !v.Setup.External {
			table[p.Key()] = Virtual{
				Name: p.String(), Scheduler: p.Scheduler, Persistence: p.Persistence, SidePort: side,
				Forwarding: pool.forwarding, Proxy: p.Check.Proxy, HTTP: p.Check.Kind == health.HTTP, Servers: servers,
			}
		}
		reports[i] = ServiceReport{Policy: *p, Members: make([]MemberReport, len(pool.members)), InForce: string(fallback)}
		for j, m := range pool.members {
			r := MemberReport{
				Server: m.ID, Name: m.Name, Addr: m.used.addr, Manager: m.Manager, Verdict: m.verdict,
				Reason: m.reason, Broken: m.fault != faultless || m.selfTest.Evict, Draining: m.draining, KeptDespiteFailure: m.keptDespiteFailure, Spare: m.spare, In: m.in, Weight: m.had.Weight,
			}
			r.Others = lists.Map(m.others, func(d destination) netip.AddrPort { return d.addr })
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
	selfTest  Block
	condition condition
	fault     faultiness
	reason    string // why it should get no new connections although its checks pass
	weight    int    // by the policy
	draining  bool

	// What follows for it beside the others.
	keptDespiteFailure bool // it fails softly or has a fault, and gets new connections since too few others can take them
	avoided            bool // it has a fault, and others get its new connections
	spare              bool // it waits until the one server of its policy fails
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
func (m *member) takesNew() bool {
	return m.wanted() && (m.condition == healthy || m.keptDespiteFailure)
}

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
	return m.condition == healthy || m.keptDespiteFailure || m.in && !m.wanted() && m.condition > excluded && answers
}

// mayBeIn reports whether the engine has the member already, or may get it.
func (m *member) mayBeIn() bool { return m.in || m.Unfit == "" && m.Unready == "" }

// pool returns the servers of a policy as they are now, and decides which of them take new connections.
func (v *View) pool(p *Policy) *pool {
	pool := &pool{view: v, policy: p, forwarding: v.Setup.Forwarding(p)}
	for i := range v.Servers {
		if s := &v.Servers[i]; p.HasMember(s.ID) {
			pool.members = append(pool.members, v.member(p, s, pool.forwarding))
		}
	}
	able := pool.keepHalf()
	pool.avoidFaulty(able)
	return pool
}

// member returns the state of a server in a policy: its address, verdict, condition and weight, and whether
// the engine has it.
func (v *View) member(p *Policy, s *Server, f Forwarding) *member {
	m := &member{Server: s, selfTest: s.SelfTest[p.proxiable().Name]}
	m.reason = cmp.Or(s.Unfit, s.Broken[p.Service], s.Unready, m.selfTest.Reason)
	switch {
	case s.Broken[p.Service] != "":
		m.fault = broken
	case s.Outdated != "" && p.Check.Kind.Web():
		m.fault, m.reason = outdated, cmp.Or(m.reason, s.Outdated)
	}
	destinations := s.destinations(p, f)
	if len(destinations) == 0 {
		m.reason = "it has no address in the same family as " + p.VIP.String()
		return m
	}
	// Use one of the server's addresses, and classify the server by the verdict for that address.
	chosen := v.choose(p, s, destinations)
	m.used, m.others = destinations[chosen], slices.Delete(slices.Clone(destinations), chosen, chosen+1)
	m.verdict = v.verdict(p, s, m.used)
	if m.verdict.State == health.Down && m.verdict.Last.Silent() && m.reason == m.selfTest.Reason {
		m.reason = "" // The last self-test of a dead server must not hide that it is dead.
	}
	m.had, m.in = v.Actual[p.Key()].Servers[m.used.addr]
	block, blocked := s.Blocked[Path{p.VIP, f}]
	m.reason = cmp.Or(m.reason, block.Reason)
	switch {
	case blocked && (!m.in || block.Evict), !m.in && (s.Unready != "" || m.selfTest.Reason != "" && !m.selfTest.Evict && !v.Setup.External || m.verdict.State == health.Unknown):
		m.condition = excluded
	case m.verdict.State == health.Down && m.verdict.Hard:
		m.condition = failedHard
	case m.verdict.State == health.Down, s.Unfit != "", m.selfTest.Evict:
		m.condition = failedSoft
	default:
		m.condition = healthy
	}
	m.weight, m.draining = p.Weight(s.ID), v.Setup.drains(p, s.ID)
	return m
}

// keepHalf limits soft failures to taking out half of the candidates, and marks the other failing members as
// kept. Candidates are the wanted members that are healthy or fail softly; it returns their number. A service
// that has never worked, as before its first site, is no candidate while another one is healthy.
func (p *pool) keepHalf() (candidates int) {
	var failing []*member
	anyHealthy := slices.ContainsFunc(p.members, func(m *member) bool { return m.wanted() && m.condition == healthy })
	for _, m := range p.members {
		if !m.wanted() || m.condition < failedSoft || anyHealthy && m.verdict.New {
			continue
		}
		candidates++
		if m.condition == failedSoft {
			failing = append(failing, m)
		}
	}
	// Take out those that may not serve anyway, then those whose checks fail, and those that fail for longest.
	slices.SortStableFunc(failing, func(a, b *member) int {
		return cmp.Or(trueFirst(!a.mayBeIn(), !b.mayBeIn()), trueFirst(a.verdict.State == health.Down, b.verdict.State == health.Down),
			a.verdict.Since.Compare(b.verdict.Since))
	})
	for _, m := range failing[min(candidates/2, len(failing)):] {
		m.keptDespiteFailure = m.mayBeIn()
	}
	return candidates
}

// avoidFaulty marks broken and outdated members as avoided, the worst first, if better members can take their
// new connections; otherwise as kept. For a broken service, one better member or the manager as the fallback is
// enough. An outdated server is avoided only while a third of the candidates is left, because one faulty entry
// of the queue can halt all nodes. candidates is the number of members that could take connections.
func (p *pool) avoidFaulty(candidates int) {
	var serving []*member
	canFallBack := false // the manager would be better than a broken service
	for _, m := range p.members {
		if m.takesNew() {
			serving = append(serving, m)
		}
		canFallBack = canFallBack || m.Manager && m.condition == healthy && m.fault < broken && p.policy.Fallback == ToManager
	}
	slices.SortStableFunc(serving, func(a, b *member) int { return cmp.Compare(b.fault, a.fault) })
	remaining := len(serving)
	for i, m := range serving {
		if m.fault == faultless {
			break
		}
		isBetter := func(other *member) bool { return other.fault < m.fault && other.condition >= m.condition }
		hasBetter := slices.ContainsFunc(serving[i:], isBetter) || m.fault == broken && canFallBack
		m.avoided = hasBetter && (m.fault == broken || 3*(remaining-1) >= candidates)
		m.keptDespiteFailure = !m.avoided
		if m.avoided {
			remaining--
		}
	}
}

// choose returns the index of the destination to use for a server: the first whose check passes; else the
// one in the engine, if it is not checked yet; else the last.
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

// chooseOneServer picks the active server for each policy with OneServer, and marks its other servers as spare.
// It prefers the same server for all these policies, because delivery, POP3 and IMAP write to one mailbox. The
// order is: the server that is healthy in most of them; then the server active in most of them now, so
// that nothing moves back; then the one with the greatest weight.
func chooseOneServer(pools []*pool) {
	type score struct {
		works  int // policies for which the server works
		has    int // policies that send it new connections now
		weight int // its greatest one
	}
	scores := map[string]score{} // by server
	candidates := map[*pool][]*member{}
	for _, p := range pools {
		for _, m := range p.members {
			if !p.policy.OneServer || !m.takesNew() {
				continue
			}
			candidates[p] = append(candidates[p], m)
			c := scores[m.ID]
			if !m.keptDespiteFailure {
				c.works++
			}
			if m.had.Weight > 0 {
				c.has++
			}
			c.weight = max(c.weight, m.weight)
			scores[m.ID] = c
		}
	}
	for _, members := range candidates {
		slices.SortStableFunc(members, func(a, b *member) int {
			x, y := scores[a.ID], scores[b.ID]
			return cmp.Or(trueFirst(!a.keptDespiteFailure, !b.keptDespiteFailure), cmp.Compare(y.works, x.works), cmp.Compare(y.has, x.has), cmp.Compare(y.weight, x.weight))
		})
		for _, m := range members[1:] {
			m.spare = true
		}
	}
}

// servers returns the real servers that the engine should have for the pool, with their weights. If no member
// takes new connections, it adds those of the policy's fallback and returns that too; otherwise fallback is "".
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
		share = m.verdict.WeightPercent(p.policy.Check.Slow, p.view.Now) / 10 * 10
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

// addManager adds the manager to servers as the fallback, even if it is no member of the policy or has weight
// 0.
func (p *pool) addManager(servers map[netip.AddrPort]Real) {
	for i := range p.view.Servers {
		s := &p.view.Servers[i]
		destinations := s.destinations(p.policy, p.forwarding)
		if s.Manager && len(destinations) > 0 {
			d := destinations[p.view.choose(p.policy, s, destinations)]
			weight := cmp.Or(p.policy.Weight(s.ID), DefaultWeight)
			servers[d.addr] = Real{Name: s.Name, Weight: weight, Local: true, Proxy: d.proxy}
		}
	}
}

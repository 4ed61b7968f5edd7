package lb

import (
	"cmp"
	"maps"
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

	Sites *Sites // nil unless a policy uses BySite

	SharePorts bool // the setting lb.share_ports
}

// Desired returns the table that the engine should have, and a report for every policy. It is a pure function.
//
// The rules are:
//   - Everything that is known about a server's health gives it one grade, and the members with the best grade get
//     the new connections. So a fault that all of them share removes none, unless they refuse connections.
//   - If the best members fail and the manager is a healthier fallback, it takes over.
//   - Members that are only outdated or slow stay as far as needed to keep a third of the pool.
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
				Name: p.String(), Scheduler: p.Scheduler, Persistence: p.Persistence, SidePort: side, Clients: v.Setup.SharedClients(p),
				Forwarding: pool.forwarding, Proxy: p.Check.Proxy, HTTP: p.Check.Kind == health.HTTP, Servers: servers,
				RelayKey: pool.relayKey(),
			}
		}
		reports[i] = ServiceReport{Policy: *p, Members: make([]MemberReport, len(pool.members)), InForce: string(fallback)}
		reports[i].Refused = fallback == ToManager && v.refuses(p, pool.manager())
		for j, m := range pool.members {
			r := MemberReport{
				Server: m.ID, Name: m.Name, Addr: m.used.addr, Manager: m.Manager, Verdict: m.verdict,
				Reason: m.reason, Broken: m.incomplete || m.selfTest.Evict, Draining: m.draining, Spare: m.spare,
				KeptDespiteFailure: m.eligible() && !m.avoided && m.grade != healthy, In: m.in, Weight: m.had.Weight,
			}
			if v.Setup.External && m.draining {
				v.reportExternalDrain(p, m, &r)
			}
			r.BlockedPort, r.ListensAt = pool.blockedPort(m), m.listensElsewhere(p)
			r.Pending = !v.Setup.External && v.Actual != nil && r.Weight == 0 && servers[r.Addr].Weight > 0
			reports[i].Members[j] = r
		}
	}
	v.Setup.limitCommonPools(table, reports)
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
	used destination
	in   bool // the engine has it
	had  Real // the values that the engine has

	// What is known about it.
	verdict    health.Verdict
	selfTest   Block
	grade      grade
	incomplete bool   // Server.Broken or Outdated applies, or it is leaving, so it can still finish its open connections
	isPaused   bool   // see mayBePaused
	barred     bool   // it may not be added yet, or cannot be reached
	reason     string // why it should get no new connections although its checks pass
	weight     int    // by the policy
	draining   bool

	// What follows for it beside the others.
	avoided bool // healthier servers get its new connections
	spare   bool // it waits until the one server of its policy fails
}

// grade is the health of a member, from best to worst.
type grade int

const (
	healthy  grade = iota
	outdated       // some sites may be missing
	suspect        // its check fails or has not run, which may be the fault of the check
	late           // its check gets no answer in time, because it hangs or is overloaded
	broken         // its self-test, its storage or a program that the sites need has failed
	silent         // it does not respond to the manager at all
	dead           // its check has failed hard
)

// takesNew reports whether the policy's clients get new connections to the member.
func (m *member) takesNew() bool { return m.eligible() && !m.avoided && !m.spare }

// wanted reports whether the administrator wants the member to get new connections.
func (m *member) wanted() bool { return m.weight > 0 && !m.draining }

// eligible reports whether the member gets new connections if no other is healthier.
func (m *member) eligible() bool { return m.wanted() && !m.barred && m.grade < dead }

// stays reports whether the engine should have the member.
//
// A server that gets no new connections keeps those that it has, even if it fails: a
// service that shuts down refuses new connections and finishes the old ones, and a dead one
// resets them. Only a server that does not answer at all is taken out, so that its
// connections do not hang.
func (m *member) stays() bool {
	if m.isPaused && m.in && !m.barred {
		return true
	}
	answers := m.verdict.Last.Outcome != health.TimedOut && m.verdict.Last.Outcome != health.Unreachable
	works := m.verdict.State != health.Down && m.Unfit == "" && !m.selfTest.Evict
	return !m.barred && (works || m.eligible() && !m.avoided || m.in && answers && (!m.wanted() || m.incomplete && m.grade < dead))
}

// pool returns the servers of a policy as they are now, and decides which of them take new connections.
func (v *View) pool(p *Policy) *pool {
	pool := &pool{view: v, policy: p, forwarding: v.Setup.Forwarding(p)}
	for i := range v.Servers {
		if s := &v.Servers[i]; p.HasMember(s.ID) {
			pool.members = append(pool.members, v.member(p, s, pool.forwarding))
		}
	}
	pool.preferHealthiest()
	return pool
}

// member returns the state of a server in a policy: its address, verdict, grade and weight, and whether
// the engine has it.
func (v *View) member(p *Policy, s *Server, f Forwarding) *member {
	m := &member{Server: s, selfTest: s.SelfTest[p.proxiable().Name], weight: p.Weight(s.ID), draining: v.Setup.drains(p, s.ID)}
	m.reason = cmp.Or(s.Unfit, s.Broken[p.Service], s.Unready, m.selfTest.Reason)
	switch {
	case s.Pulse != nil && s.Pulse.Leaving:
		m.grade, m.incomplete, m.reason = broken, true, "it is shutting down"
	case s.Broken[p.Service] != "":
		m.grade, m.incomplete = broken, true
	case s.Outdated != "" && p.Check.Kind.Web():
		m.grade, m.incomplete, m.reason = outdated, true, cmp.Or(m.reason, s.Outdated)
	case s.LacksUsers != "" && p.Check.Kind.NeedsUsers() && !p.OneServer:
		m.grade, m.incomplete, m.reason = outdated, true, cmp.Or(m.reason, s.LacksUsers)
	}
	m.used = s.destination(p, f)
	if !m.used.addr.IsValid() {
		m.barred, m.reason = true, "it has no address in the same family as "+p.VIP.String()
		return m
	}
	m.verdict = v.verdict(p, s, m.used)
	if m.verdict.State == health.Down && m.verdict.Last.Silent() && m.reason == m.selfTest.Reason {
		m.reason = "" // The last self-test of a dead server must not hide that it is dead.
	}
	m.isPaused = !p.OneServer && m.mayBePaused(p, v.Now) // Two servers must not have one mailbox open.
	m.had, m.in = v.Actual[p.Key()].Servers[m.used.addr]
	block, blocked := s.Blocked[Path{p.VIP, f}]
	relayFault := s.relayFault(m.used)
	m.reason = cmp.Or(m.reason, block.Reason, relayFault)

	// With an external balancer, only the server's endpoint knows whether it has been added.
	unready := !v.Setup.External && (s.Unready != "" || m.selfTest.Reason != "" && !m.selfTest.Evict)
	unchecked := m.verdict.State == health.Unknown
	m.barred = block.Evict || !m.in && (blocked || unready || unchecked || s.Unfit != "" || relayFault != "")
	switch down := m.verdict.State == health.Down; {
	case down && m.verdict.Hard:
		m.grade = dead
	case down && m.verdict.Last.Silent():
		m.grade = silent
	case s.Unfit != "" || m.selfTest.Evict:
		m.grade = broken
	case down && m.verdict.Late:
		m.grade = max(m.grade, late)
	case down, unchecked && (!m.in || !p.HasMember(s.ID)):
		m.grade = max(m.grade, suspect)
	}
	return m
}

// pauseLimit is how long a server may take no new connections before it counts as dead. The reload of a firewall takes a
// second or two.
const pauseLimit = 5 * time.Second

// mayBePaused reports whether the member has just stopped taking new connections, and is not known to be dead or hung.
func (m *member) mayBePaused(p *Policy, now time.Time) bool {
	if m.verdict.State != health.Down {
		return false
	}
	if m.verdict.Passes > 0 { // The pause is over, and it only waits to count as up.
		return true
	}
	if min(now.Sub(m.verdict.Since), now.Sub(m.verdict.Relapsed)) >= pauseLimit {
		return false
	}
	if m.Pulse != nil && slices.Contains(m.Pulse.Stalled, p.ServerPort) {
		return false
	}
	isRejected := m.verdict.Last.Outcome == health.Refused && m.Pulse != nil && m.Pulse.ListensAt(m.used.addr) &&
		m.Pulse.ListensAt(netip.AddrPortFrom(m.used.addr.Addr(), p.ServerPort))
	return isRejected || m.verdict.Last.Silent()
}

// listensElsewhere returns the address at which a refusing member's service listens instead of the one in use, if any.
func (m *member) listensElsewhere(p *Policy) netip.AddrPort {
	wanted := netip.AddrPortFrom(m.used.addr.Addr(), p.ServerPort)
	if m.verdict.Last.Outcome != health.Refused || m.Pulse == nil || m.Pulse.ListensAt(wanted) {
		return netip.AddrPort{}
	}
	if wanted.Addr().IsLoopback() { // In a cluster on one machine, the other addresses belong to other servers.
		return netip.AddrPort{}
	}
	for _, at := range m.Pulse.Listening {
		if at.Port() == p.ServerPort && !at.Addr().IsUnspecified() {
			return at
		}
	}
	return netip.AddrPort{}
}

// preferHealthiest marks the members as avoided that are less healthy than another member or the fallback.
func (p *pool) preferHealthiest() {
	eligible, best := lists.Filter(p.members, (*member).eligible), silent
	for _, m := range eligible {
		best = min(best, m.grade)
	}
	if m := p.manager(); m != nil && p.policy.Fallback == ToManager && best > outdated && canReplace(m, eligible, best) {
		best = min(best, m.grade)
	}
	for _, m := range p.members {
		m.avoided = m.grade > best
	}

	// One queue entry can halt all nodes, and a rush of visitors can slow them all down. The last few healthy servers
	// would then collapse under the whole load.
	serving := len(lists.Filter(eligible, (*member).takesNew))
	slices.SortStableFunc(eligible, func(a, b *member) int {
		return cmp.Or(cmp.Compare(b.grade, a.grade), a.verdict.Since.Compare(b.verdict.Since))
	})
	for _, m := range slices.Backward(eligible) {
		slow := m.grade == late && m.verdict.Last.Outcome == health.TimedOut && !m.verdict.New
		if m.avoided && (m.grade == outdated || slow) && serving > 0 && 3*serving < len(eligible) {
			m.avoided = false
			serving++
		}
	}
}

// canReplace reports whether the fallback may take the load of less healthy members, whose best grade is given. If
// they may only be overloaded, it has to pass its check, and to amount to a third of the pool.
func canReplace(fallback *member, members []*member, best grade) bool {
	return best != late || fallback.grade < suspect && len(members) <= 3
}

// manager returns the manager, even if it is not a member of the policy, or nil if the policy cannot reach it.
func (p *pool) manager() *member {
	if i := slices.IndexFunc(p.view.Servers, func(s Server) bool { return s.Manager }); i >= 0 {
		if m := p.view.member(p.policy, &p.view.Servers[i], p.forwarding); m.used.addr.IsValid() {
			return m
		}
	}
	return nil
}

// EndpointAnswers returns what a server's health endpoint should tell an external balancer, by the name of the service:
// why healthier servers get its connections, or "" if there are none. The endpoint's own check decides about services
// that are left out, since the balancer may reach a server that the manager cannot.
func (v *View) EndpointAnswers(id string) map[string]string {
	answers := map[string]string{}
	var undecided []string
	for i := range v.Setup.Policies {
		name := v.Setup.Policies[i].Name()
		for _, m := range v.pool(&v.Setup.Policies[i]).members {
			switch {
			case m.ID != id || !m.used.addr.IsValid() || answers[name] != "":
			case m.avoided && (m.incomplete || m.selfTest.Evict) && m.reason != "":
				answers[name] = m.reason
			case m.avoided || m.barred:
				undecided = append(undecided, name)
			default:
				answers[name] = ""
			}
		}
	}
	maps.DeleteFunc(answers, func(name, why string) bool { return why == "" && slices.Contains(undecided, name) })
	return answers
}

func (v *View) verdict(p *Policy, s *Server, d destination) health.Verdict {
	verdict := v.Verdicts[TargetID(p.Key(), s.ID, d.addr)]
	verdict.State = cmp.Or(verdict.State, health.Unknown)
	return verdict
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
			if m.grade == healthy {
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
			return cmp.Or(cmp.Compare(a.grade, b.grade), cmp.Compare(y.works, x.works), cmp.Compare(y.has, x.has), cmp.Compare(y.weight, x.weight))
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
			if m.wanted() && !m.barred {
				servers[m.used.addr] = m.real(p.steps(p.policy.ScheduledWeight(m.ID)))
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
	return p.steps(p.policy.ScheduledWeight(m.ID) * share / 100)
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
	return Real{Name: m.Name, Weight: weight, Local: m.Manager, Proxy: m.used.relayed}
}

// addManager adds the manager to servers as the fallback, even if it is no member of the policy or has weight
// 0.
func (p *pool) addManager(servers map[netip.AddrPort]Real) {
	if m := p.manager(); m != nil {
		servers[m.used.addr] = m.real(p.steps(cmp.Or(m.weight, DefaultWeight)))
	}
}

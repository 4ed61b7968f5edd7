// Package lb has the rules of load balancing: what is asked for (Setup), what an
// engine should have (View.Desired), and which operations lead there (Diff).
// Reconciler has an engine carry them out. The engines are packages of their own, and
// so is health, which checks the servers.
//
// The words are those of ipvsadm(8): a virtual service is an address and a port that
// clients connect to, and its real servers answer them.
package lb

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/sys/lists"
)

// Setup is all that was asked for: what the state has.
type Setup struct {
	Engine   string   `json:"engine"`   // "ipvs", "haproxy"; "" until one is chosen
	External bool     `json:"external"` // an external balancer does it: iwx configures no engine
	Stopped  bool     `json:"stopped"`  // by iwx-lb stop: the manager answers alone
	VIPs     []VIP    `json:"vips"`     // by address
	Policies []Policy `json:"policies"` // by virtual address and port
	Drains   []Drain  `json:"drains"`
}

// VIP is a virtual address. The manager holds it; with direct routing the nodes hold it
// too, on lo, and do not answer ARP for it.
type VIP struct {
	Addr    netip.Addr `json:"addr"`
	AddedAt time.Time  `json:"added_at"`
	Publish Publish    `json:"publish,omitempty"`
}

// Publish says whether the sites and mail may have a virtual IP as their address. Package desired applies it.
type Publish string

const (
	PublishAuto Publish = "" // yes, unless it is private and the cluster has a public address
	PublishOn   Publish = "on"
	PublishOff  Publish = "off"
	PublishKept Publish = "kept" // like PublishOn, because an earlier version added it and nobody has chosen since
)

// Drain keeps new connections from a server, for one service or (Service "")
// for all.
type Drain struct {
	Server  string    `json:"server"`  // id
	Service string    `json:"service"` // Policy.Name
	Since   time.Time `json:"since"`
	Who     string    `json:"who"`
	Entry   uint64    `json:"entry,omitempty"` // the entry of the command queue that drains the server for its turn; 0: an administrator did
}

// Covers reports whether the drain applies to the server with this id in a policy.
func (d Drain) Covers(p *Policy, server string) bool {
	return d.Server == server && (d.Service == "" || d.Service == p.Name())
}

// RebootDrainer is the Who of the drains that iwx-node reboot begins. It ends no others.
const RebootDrainer = "iwx-node reboot"

// Fallback is the behaviour of a virtual service when no real server is left.
type Fallback string

const (
	ToManager Fallback = "manager" // the manager answers, whatever its own check says
	ToAll     Fallback = "all"     // fail open: all servers, as if all checks had passed
	ToNone    Fallback = "reject"
)

// DefaultWeight is the weight of a real server without one of its own. The range is 0
// (no new connections) to MaxWeight.
const (
	DefaultWeight = 100
	MaxWeight     = 255
)

// Policy is one virtual service, as it was asked for.
type Policy struct {
	Service     string         `json:"service"` // "http", or "tcp" for a port without a name
	VIP         netip.Addr     `json:"vip"`
	Port        uint16         `json:"port"`
	Scheduler   string         `json:"scheduler"` // one of Ability.Schedulers: rr, wrr, lc, wlc, lblc, sh, …
	Persistence time.Duration  `json:"persistence"`
	Forwarding  Forwarding     `json:"forwarding"`        // "": the engine's default
	ServerPort  uint16         `json:"server_port"`       // of the real servers; differs from Port only where the engine supports it
	Weights     map[string]int `json:"weights,omitempty"` // by server id; the others have DefaultWeight
	Only        []string       `json:"only,omitempty"`    // server ids; none: every server of the cluster
	Fallback    Fallback       `json:"fallback"`
	OneServer   bool           `json:"one_server,omitempty"` // one server at a time takes new connections
	Check       health.Check   `json:"check"`

	// OneServerByDefault is set if nobody has asked for OneServer. It then ends when iwx-mail gets its first mailboxes.
	OneServerByDefault bool `json:"one_server_by_default,omitempty"`
}

// Key is the virtual service's address and port. No two policies have the same.
func (p *Policy) Key() netip.AddrPort { return netip.AddrPortFrom(p.VIP, p.Port) }

// Name names the service as a Drain does: "http", or "8080" for a port without a name.
func (p *Policy) Name() string {
	if p.Service == "tcp" {
		return strconv.Itoa(int(p.Port))
	}
	return p.Service
}

// String returns the policy for sentences: "http on 192.0.2.10", "port 8080 on …".
func (p *Policy) String() string {
	if p.Service == "tcp" {
		return fmt.Sprintf("port %d on %s", p.Port, p.VIP)
	}
	return fmt.Sprintf("%s on %s", p.Service, p.VIP)
}

// ScheduledWeight is like Weight, but the same for all serving members if the scheduler is unweighted. HAProxy has
// only weighted ones.
func (p *Policy) ScheduledWeight(id string) int {
	if p.Weight(id) > 0 && (p.Scheduler == "rr" || p.Scheduler == "lc") {
		return DefaultWeight
	}
	return p.Weight(id)
}

// MayUse reports whether the server with this id is a member or the fallback, so that its health matters.
func (p *Policy) MayUse(id string) bool {
	return p.HasMember(id) || id == ManagerID && p.Fallback == ToManager
}

// HasMember reports whether the policy may use the server with this id.
func (p *Policy) HasMember(id string) bool { return len(p.Only) == 0 || slices.Contains(p.Only, id) }

// Weight returns the server's weight under the policy, before any slow start.
func (p *Policy) Weight(server string) int {
	if w, given := p.Weights[server]; given {
		return w
	}
	return DefaultWeight
}

// ManagerID identifies the manager among the servers. A node has its own id.
const ManagerID = "manager"

// Server is a server of the cluster, as balancing sees it.
type Server struct {
	ID      string // a node's, or ManagerID
	Name    string
	Addrs   []netip.Addr // where it is reached: at most one of each family
	Manager bool         // it runs the engine

	Relay Relay // zero behind an external balancer

	// Unready reports why the server may not be added, even if its checks pass: its
	// profile is not applied, or it has not replayed the baseline. A server that
	// takes traffic already keeps it. "" if it may be added.
	Unready string

	// Unfit reports why the server should take no traffic, even if its checks pass: a
	// mount does not work. The server is not added, and if it takes traffic, this
	// counts as a soft failure of all its services. "" if there is no such reason.
	Unfit string

	// Outdated says why a web server may not have the latest sites, although it answers the checks: the
	// server does not replay the queue. HTTP and HTTPS get no new connections there while enough other
	// servers can take them. "" if there is no such reason.
	Outdated string

	// LacksUsers is like Outdated, for the users on the shares. It applies to mail too, but never to a policy with
	// OneServer.
	LacksUsers string

	// Broken says why single services fail their clients, although their checks pass, by the name of the
	// service: for "http", PHP does not run. Such a service gets no new connections while another server can
	// take them.
	Broken map[string]string

	// SelfTest has the services for which the server's self-test keeps it from being added, by name. With Evict, that
	// counts as a soft failure. See Judge.
	SelfTest map[string]Block

	Busy map[string]bool // see health.Pulse

	// Blocked has the paths by which the server must get no clients, whatever its checks say.
	Blocked map[Path]Block

	Pulse   *health.Pulse // nil without a recent one
	PulseAt time.Time
}

// Relay describes a server's relay, through which HAProxy reaches its services; see package relay.
type Relay struct {
	Ports []uint16 // of those services
	Key   string   // of the cluster
	Fault string   // why it has not been set up for all of them; "" if it has
}

// Path is a way for clients to reach a server.
type Path struct {
	VIP        netip.Addr
	Forwarding Forwarding
}

// Block keeps a server from being added to the pools of a path.
type Block struct {
	Reason string
	Evict  bool // it is also removed from them
}

// Policy returns the policy of a virtual service, nil if there is none.
func (s *Setup) Policy(key netip.AddrPort) *Policy {
	return lists.Find(s.Policies, func(p Policy) bool { return p.Key() == key })
}

// Addrs returns the virtual IPs.
func (s *Setup) Addrs() []netip.Addr {
	return lists.Map(s.VIPs, func(v VIP) netip.Addr { return v.Addr })
}

// VIP returns the virtual IP with an address, or nil.
func (s *Setup) VIP(addr netip.Addr) *VIP {
	return lists.Find(s.VIPs, func(v VIP) bool { return v.Addr == addr })
}

// Publish returns the setting of the virtual IP with an address.
func (s *Setup) Publish(addr netip.Addr) Publish {
	if vip := s.VIP(addr); vip != nil {
		return vip.Publish
	}
	return PublishAuto
}

// HasVIP reports whether an address is one of the virtual ones.
func (s *Setup) HasVIP(addr netip.Addr) bool {
	return slices.ContainsFunc(s.VIPs, func(v VIP) bool { return v.Addr == addr })
}

// Forwarding returns the forwarding of a policy, or the engine's default if the policy
// names none; "" without an engine.
func (s *Setup) Forwarding(p *Policy) Forwarding {
	ability, _ := AbilityOf(s.Engine)
	return ability.forwarding(p)
}

// KeepsVIP reports whether packets reach the policy's real servers as clients sent them,
// to the virtual address and port. The servers then have to hold that address.
func (s *Setup) KeepsVIP(p *Policy) bool { return s.Forwarding(p).keepsVIP() }

// drains reports whether a server should get no new connections of the policy.
func (s *Setup) drains(p *Policy, server string) bool {
	return slices.ContainsFunc(s.Drains, func(d Drain) bool { return d.Covers(p, server) })
}

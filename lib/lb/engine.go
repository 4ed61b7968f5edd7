package lb

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"time"

	"iwx/lib/sys/fault"
)

// Engine does the balancing: the kernel, or another program. All methods can be called
// again after an error.
type Engine interface {
	// Observe returns the virtual services that iwx has set up, and their real servers.
	Observe(ctx context.Context) (Table, error)
	// Apply does the operations in order, up to the first that fails. With none, it
	// completes what an earlier call could not.
	Apply(ctx context.Context, ops []Operation) error
	// Sessions returns the connections of every real server that iwx has set up.
	Sessions(ctx context.Context) ([]Sessions, error)
	// End ends the connections to a real server that has failed, so that
	// clients connect again.
	End(ctx context.Context, dead netip.AddrPort) error
}

// Sessions counts the connections of a real server, for one virtual service.
type Sessions struct {
	Key    netip.AddrPort // of the virtual service
	Addr   netip.AddrPort // of the real server
	Active int            // established
	Other  int            // opening or closing
	Total  uint64         // since the engine has the server; of a proxy that speaks HTTP, the requests
}

// Ability lists what an engine supports. It is known without the engine, so that a policy
// can be validated where the engine is not installed.
type Ability struct {
	Engine      string
	Schedulers  []string     // the default first
	Forwardings []Forwarding // the default first
}

// Abilities returns what each engine supports, the preferred engine first. The schedulers
// are those of ipvsadm(8). HAProxy has an equivalent for some of them, and BySite.
func Abilities() []Ability {
	return []Ability{
		{
			Engine:      "ipvs",
			Schedulers:  []string{"wlc", "rr", "wrr", "lc", "lblc", "lblcr", "sh", "sed", "nq", "mh"},
			Forwardings: []Forwarding{Direct, NAT, Tunnel},
		},
		{
			Engine:      "haproxy",
			Schedulers:  []string{"wlc", "rr", "wrr", "lc", "sh", BySite},
			Forwardings: []Forwarding{Proxy},
		},
	}
}

// AbilityOf returns what an engine supports. The error lists the engines.
func AbilityOf(engine string) (Ability, error) {
	var names []string
	for _, a := range Abilities() {
		if a.Engine == engine {
			return a, nil
		}
		names = append(names, a.Engine)
	}
	if engine == "" {
		return Ability{}, fault.Hint(fault.New(fault.Failed, "no engine selected"), "iwx-lb engine NAME: %s", joinWithAnd(names))
	}
	return Ability{}, fault.Hint(fault.New(fault.Usage, "unknown engine %q", engine), "available engines: %s", joinWithAnd(names))
}

// forwarding returns the forwarding that the engine uses for a policy.
func (a *Ability) forwarding(p *Policy) Forwarding {
	if p.Forwarding == "" && len(a.Forwardings) > 0 {
		return a.Forwardings[0]
	}
	return p.Forwarding
}

// Forwarding is how a connection gets from the virtual service to a real
// server.
type Forwarding string

const (
	Direct Forwarding = "dr"    // ipvs: by the link layer; the server answers the client itself
	NAT    Forwarding = "nat"   // ipvs: addresses are translated, both ways through the manager
	Tunnel Forwarding = "tun"   // ipvs: IP in IP, for servers on other links
	Proxy  Forwarding = "proxy" // haproxy: a connection of its own to the server
)

// keepsVIP reports whether packets reach the server unchanged, to the virtual address and
// port.
func (f Forwarding) keepsVIP() bool { return f == Direct || f == Tunnel }

// ErrSystemd is the error of an Engine while systemd starts or stops it. On an overloaded server that takes minutes.
var ErrSystemd = errors.New("systemd has not finished yet")

// IdleLimit is the time for which an engine keeps a connection without data. RFC 9051 §5.4 lets an IMAP
// client be silent for 29 minutes. A balancer must not be stricter than the servers, which have
// limits of their own.
const IdleLimit = time.Hour

// HashStep is the step of the weights that ipvs has with the scheduler sh. The kernel has 256 buckets for
// clients, and gives each server in turn as many as its weight, so a step is one bucket: with 100
// for each, the fourth server would get none.
const HashStep = 25

// Table holds the virtual services of an engine, by address and port.
type Table map[netip.AddrPort]Virtual

// Virtual is a virtual service in an engine.
type Virtual struct {
	Name        string                  `json:"name"` // for sentences: Policy.String
	Scheduler   string                  `json:"scheduler"`
	Persistence time.Duration           `json:"persistence"`
	Forwarding  Forwarding              `json:"forwarding"`
	Proxy       bool                    `json:"proxy,omitempty"`     // the real servers expect the PROXY protocol, v2
	HTTP        bool                    `json:"http,omitempty"`      // clients speak HTTP without TLS: an engine that is a proxy adds X-Forwarded-For
	SidePort    uint16                  `json:"side_port,omitempty"` // not 0: a proxy listens there, and the kernel diverts the clients to it
	Clients     netip.AddrPort          `json:"clients,omitzero"`    // see Setup.SharedClients
	RelayKey    string                  `json:"relay_key,omitempty"` // admits the proxy to the servers with Real.Proxy
	Servers     map[netip.AddrPort]Real `json:"-"`
	Unknown     bool                    `json:"-"` // the engine balances it, but cannot tell how; Diff replaces or deletes it
}

// SidePort returns the port at which HAProxy listens for a service with lb.share_ports, or 0 if it needs the service's
// own. Side ports lie between those of the PROXY protocol and the kernel's ephemeral ports.
func SidePort(port uint16) uint16 {
	if port >= proxyPorts {
		return 0
	}
	return 2*proxyPorts + port
}

// Listener returns where a proxy listens for the virtual service with this key.
func (v Virtual) Listener(key netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(key.Addr(), cmp.Or(v.SidePort, key.Port()))
}

// Real is a real server of a virtual service in an engine.
type Real struct {
	Name   string // the server's
	Weight int    // 0..MaxWeight, reduced during a slow start; 0: drained, its connections go on
	Local  bool   // it is the manager itself
	Proxy  bool   // this one expects the PROXY protocol, even if Virtual.Proxy is false
}

// Apply changes the table as an engine does. Repeating it changes nothing.
func (t Table) Apply(op Operation) {
	v, exists := t[op.Key]
	switch op.Verb {
	case AddService:
		v = op.Virtual
		v.Servers = map[netip.AddrPort]Real{}
		maps.Copy(v.Servers, op.Virtual.Servers)
		t[op.Key] = v
	case EditService:
		if exists {
			values := op.Virtual
			values.Servers = v.Servers
			t[op.Key] = values
		}
	case DeleteService:
		delete(t, op.Key)
	case AddServer, EditServer:
		if exists {
			v.Servers[op.Addr] = op.Real
		}
	case DeleteServer:
		delete(v.Servers, op.Addr)
	}
}

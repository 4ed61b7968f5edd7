package lb

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"iwx/lib/lb/health"
)

// Report is the state of balancing, as iwx-lb daemon returns it on its socket.
type Report struct {
	Engine           string          `json:"engine"`
	External         bool            `json:"external"`
	Stopped          bool            `json:"stopped"`
	SharePorts       bool            `json:"share_ports,omitempty"` // the setting that Error belongs to
	At               time.Time       `json:"at"`
	Error            string          `json:"error,omitempty"`   // why the engine does not match the configuration
	Waits            bool            `json:"waits,omitempty"`   // for systemd: Error says for what
	EngineUnreadable bool            `json:"blind,omitempty"`   // the engine cannot be read: In, Weight and connections are unknown
	Pending          []string        `json:"pending,omitempty"` // operations that the engine still needs
	Services         []ServiceReport `json:"services"`
	Findings         []Finding       `json:"findings,omitempty"` // of the self-tests
}

// Reflects reports whether r has the policies of s, and the same External and Stopped. It compares neither
// the engine nor the drains.
func (r *Report) Reflects(s *Setup) bool {
	samePolicy := func(seen ServiceReport, p Policy) bool {
		return reflect.DeepEqual(seen.Policy.WithDefaults(), p.WithDefaults())
	}
	return r.External == s.External && r.Stopped == s.Stopped && slices.EqualFunc(r.Services, s.Policies, samePolicy)
}

// ServiceReport is one policy and its real servers.
type ServiceReport struct {
	Policy  Policy         `json:"policy"`
	Members []MemberReport `json:"members"`
	InForce string         `json:"standby,omitempty"` // the Fallback, while no real server is left
	Refused bool           `json:"refused,omitempty"` // that is the manager, where the service is dead too
}

// MemberReport is one real server of a policy.
type MemberReport struct {
	Server             string         `json:"server"` // its id
	Name               string         `json:"name"`
	Addr               netip.AddrPort `json:"addr"`
	Manager            bool           `json:"manager,omitempty"`
	Verdict            health.Verdict `json:"verdict"`
	Reason             string         `json:"unready,omitempty"` // why it should get no new connections, whatever the verdict
	Broken             bool           `json:"broken,omitempty"`  // Server.Broken, Outdated or SelfTest: it gets new connections only if too few others can take them
	Draining           bool           `json:"draining,omitempty"`
	KeptDespiteFailure bool           `json:"kept,omitempty"`    // it fails softly or is Broken, and gets new connections since too few others can take them
	Spare              bool           `json:"spare,omitempty"`   // it takes over when the one server of the policy fails
	In                 bool           `json:"in"`                // the engine has it
	Pending            bool           `json:"pending,omitempty"` // it should take new connections, but the engine sends it none yet
	Weight             int            `json:"weight"`            // in the engine
	Active             int            `json:"active"`            // connections
	Other              int            `json:"other"`
	Total              uint64         `json:"total,omitempty"` // see Sessions

	BlockedPort BlockedPort    `json:"blocked_port,omitzero"`
	ListensAt   netip.AddrPort `json:"listens_at,omitzero"` // of a service that refuses connections, since it has another address

	// These describe a drain behind an external balancer.
	Unnoticed bool `json:"unnoticed,omitempty"` // the balancer may not have seen it yet
	Uncounted bool `json:"uncounted,omitempty"` // the server does not report its connections
	Unasked   bool `json:"unasked,omitempty"`   // no balancer checks the health endpoint
}

// BlockedPort is a port at which a server's relay listens, but which the manager cannot reach.
type BlockedPort struct {
	Port uint16     `json:"port"` // 0 if there is none
	From netip.Addr `json:"from"` // the manager's address
}

// Participation is the part of one server in balancing.
type Participation struct {
	Current         bool      // the daemon has seen the present setup; otherwise the rest may be out of date
	In              []string  // virtual services that send it new connections, or would if their one server failed: "192.0.2.10:80"
	Checked         time.Time // the oldest of the last checks of those services
	Out             []string  // virtual services that should send it new connections and do not, as when its check fails
	OpenConnections []string  // the connections that it still has where it is drained, "http on 192.0.2.10: 3"
}

// Drained reports whether the server gets no new connections, and has none left as far as
// can be seen.
func (s *Participation) Drained() bool {
	return s.Current && len(s.In) == 0 && len(s.OpenConnections) == 0
}

// Participation returns, by server id, which virtual services send a server new connections and which connections
// it still has, according to the daemon's report. The report may be older than the setup; then Participation.Current
// is false.
func (s *Setup) Participation(r *Report) map[string]Participation {
	shares := map[string]Participation{}
	current := !r.EngineUnreadable && r.Reflects(s)
	for i := range r.Services {
		p := &r.Services[i].Policy
		for _, m := range r.Services[i].Members {
			share, known := shares[m.Server]
			if !known {
				share = Participation{Current: current}
			}
			// Does it get new connections, or would it if the one server of the policy failed?
			getsNew := m.In && m.Weight > 0 || m.Spare
			if s.External {
				getsNew = m.KeptDespiteFailure || !m.Broken && m.Verdict.Works()
			}
			drained := s.drains(p, m.Server)
			share.Current = share.Current && m.Draining == drained
			switch {
			case drained && m.drainPending():
				share.Current = false // the engine is about to follow
			case drained && m.Active > 0:
				share.OpenConnections = append(share.OpenConnections, fmt.Sprintf("%s: %d", p, m.Active))
			case drained:
			case getsNew:
				if at := m.Verdict.Last.At; len(share.In) == 0 || at.Before(share.Checked) {
					share.Checked = at
				}
				share.In = append(share.In, p.Key().String())
			case !s.Stopped && p.Weight(m.Server) > 0:
				share.Out = append(share.Out, p.Key().String())
			}
			shares[m.Server] = share
		}
	}
	return shares
}

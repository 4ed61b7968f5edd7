package lb

import (
	"net/netip"
	"slices"
	"testing"

	"iwx/lib/lb/health"
)

// TestWays: a server without a relay, but with a separate port for the PROXY protocol is reached there if that works,
// and else at the ordinary port.
func TestWays(t *testing.T) {
	https, _ := Lookup("https")
	plain, proxied := netip.MustParseAddrPort("10.0.0.2:443"), netip.MustParseAddrPort("10.0.0.2:10443")
	up, down, unknown := health.Verdict{State: health.Up}, health.Verdict{State: health.Down, Hard: true}, health.Verdict{}
	for _, tt := range []struct {
		name           string
		plain, proxied health.Verdict
		has            []netip.AddrPort
		want           []netip.AddrPort
	}{
		{"the other one is not known yet", up, unknown, []netip.AddrPort{plain}, []netip.AddrPort{plain}},
		{"it works", up, up, []netip.AddrPort{plain}, []netip.AddrPort{proxied}},
		{"it alone works", down, up, nil, []netip.AddrPort{proxied}},
		{"it does not, as behind a firewall", up, down, []netip.AddrPort{proxied}, []netip.AddrPort{plain}},
		{"nothing is known, and it is in use", unknown, unknown, []netip.AddrPort{proxied}, []netip.AddrPort{proxied}},
		{"nothing works", down, down, []netip.AddrPort{proxied}, nil},
	} {
		v := scene(1)
		v.Setup.Engine, v.Setup.Policies = "haproxy", []Policy{NewPolicy(https, vip).WithDefaults()}
		p := &v.Setup.Policies[0]
		p.Only, p.Fallback = []string{"id1"}, ToNone
		v.Servers[1].Proxied = []string{"https"}
		v.Verdicts[TargetID(p.Key(), "id1", plain)], v.Verdicts[TargetID(p.Key(), "id1", proxied)] = tt.plain, tt.proxied
		v.Actual[p.Key()] = Virtual{Servers: map[netip.AddrPort]Real{}}
		for _, addr := range tt.has {
			v.Actual[p.Key()].Servers[addr] = Real{Weight: 100}
		}
		table, reports := v.Desired()
		is := table[p.Key()].Servers
		if got := sorted(is); !slices.Equal(got, tt.want) {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}
		for addr, real := range is {
			if real.Proxy != (addr == proxied) {
				t.Errorf("%s: %v: %+v", tt.name, addr, real)
			}
		}
		if addrs := reports[0].Members[0].addrs(); len(addrs) != 2 {
			t.Errorf("%s: it is reached at %v", tt.name, addrs)
		}
	}
}

// TestRelayHasNoFallback: whatever fails, a server with a relay gets no client at its ordinary port. Only one that has just
// been upgraded does, for HTTP, until its relay has worked.
func TestRelayHasNoFallback(t *testing.T) {
	http, _ := Lookup("http")
	plain, relayed := netip.MustParseAddrPort("10.0.0.2:80"), netip.MustParseAddrPort("10.0.0.2:10080")
	up, unknown := health.Verdict{State: health.Up}, health.Verdict{}
	blocked := health.Verdict{State: health.Down, Hard: true, New: true}
	failed := health.Verdict{State: health.Down, Hard: true}
	for _, tt := range []struct {
		name     string
		upgraded bool
		fault    string
		relay    health.Verdict
		want     []netip.AddrPort
	}{
		{name: "it works", relay: up, want: []netip.AddrPort{relayed}},
		{name: "not checked yet", relay: unknown},
		{name: "blocked, with the fallback all", relay: blocked, want: []netip.AddrPort{relayed}},
		{name: "another program answers at its port", relay: up, fault: "another program uses port 10080"},
		{name: "upgraded, and not checked yet", upgraded: true, relay: unknown, want: []netip.AddrPort{plain}},
		{name: "upgraded, and blocked", upgraded: true, relay: blocked, want: []netip.AddrPort{plain}},
		{name: "upgraded, and it works", upgraded: true, relay: up, want: []netip.AddrPort{relayed}},
		{name: "upgraded, and it has worked", upgraded: true, relay: failed, want: []netip.AddrPort{relayed}},
	} {
		v := scene(1)
		v.Setup.Engine, v.Setup.Policies = "haproxy", []Policy{NewPolicy(http, vip).WithDefaults()}
		p := &v.Setup.Policies[0]
		p.Only, p.Fallback = []string{"id1"}, ToAll
		v.Servers[1].Relay = Relay{Ports: []uint16{80}, Key: "key", Fault: tt.fault}
		if tt.upgraded {
			v.Servers[1].Proxied = []string{"http"}
		}
		v.Verdicts[TargetID(p.Key(), "id1", plain)], v.Verdicts[TargetID(p.Key(), "id1", relayed)] = up, tt.relay
		v.Actual = Table{}
		table, _ := v.Desired()
		if got := sorted(table[p.Key()].Servers); !slices.Equal(got, tt.want) {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}

		// The server's own report that the service has gone counts, although the relay still listens.
		change := ComparePulses(v.Setup, v.Servers[1], sees("10.0.0.2:80", "10.0.0.2:10080"), sees("10.0.0.2:10080"), epoch)
		if !change.Lost[TargetID(p.Key(), "id1", relayed)].Outcome.Hard() {
			t.Errorf("%s: lost %v", tt.name, change.Lost)
		}
	}
}

// TestDestinations: only some services have a second one, and both are checked correctly.
func TestDestinations(t *testing.T) {
	https, _ := Lookup("https")
	http, _ := Lookup("http")
	for _, tt := range []struct {
		name    string
		engine  string
		service Service
		change  func(*Policy)
		want    int
	}{
		{"a proxy", "haproxy", https, nil, 2},
		{"the kernel, which keeps addresses", "ipvs", https, nil, 1},
		{"HTTP, which has them in a header", "haproxy", http, nil, 1},
		{"another port", "haproxy", https, func(p *Policy) { p.ServerPort = 8443 }, 1},
		{"the administrator's own", "haproxy", https, func(p *Policy) { p.Check.Proxy = true }, 1},
	} {
		v := scene(1)
		p := NewPolicy(tt.service, vip).WithDefaults()
		if tt.change != nil {
			tt.change(&p)
		}
		p.Only, p.Fallback = []string{"id1"}, ToNone
		v.Setup.Engine, v.Setup.Policies = tt.engine, []Policy{p}
		v.Servers[1].Proxied = []string{"http", "https"}
		targets := Targets(v.Setup, v.Servers)
		if len(targets) != tt.want {
			t.Errorf("%s: %v", tt.name, targets)
			continue
		}
		if tt.want < 2 {
			continue
		}
		first, second := targets[0], targets[1]
		if !first.Check.Proxy || second.Check.Proxy || first.Check.Interval != second.Check.Interval || first.Service != second.Service || first.Service == "" {
			t.Errorf("%s: %+v, %+v", tt.name, first, second)
		}
		both := sees("10.0.0.2:443", "10.0.0.2:10443")
		if lost := ComparePulses(v.Setup, v.Servers[1], both, sees(), epoch).Lost; len(lost) != 2 {
			t.Errorf("%s: lost %v", tt.name, lost)
		}
		if ports, _ := v.Setup.Watched("id1"); !slices.Equal(ports, []uint16{443, 10443}) {
			t.Errorf("%s: it looks at %v", tt.name, ports)
		}
	}
}

package lb

import (
	"net/netip"
	"slices"
	"testing"

	"iwx/lib/lb/health"
)

// TestRelayHasNoFallback: whatever fails, a server with a relay gets no client at its ordinary port.
func TestRelayHasNoFallback(t *testing.T) {
	http, _ := Lookup("http")
	plain, relayed := netip.MustParseAddrPort("10.0.0.2:80"), netip.MustParseAddrPort("10.0.0.2:10080")
	up, unknown := health.Verdict{State: health.Up}, health.Verdict{}
	blocked := health.Verdict{State: health.Down, Hard: true, New: true}
	failed := health.Verdict{State: health.Down, Hard: true}
	for _, tt := range []struct {
		name  string
		fault string
		relay health.Verdict
		want  []netip.AddrPort
	}{
		{name: "it works", relay: up, want: []netip.AddrPort{relayed}},
		{name: "not checked yet", relay: unknown},
		{name: "blocked, with the fallback all", relay: blocked, want: []netip.AddrPort{relayed}},
		{name: "another program answers at its port", relay: up, fault: "another program uses port 10080"},
		{name: "it has worked", relay: failed, want: []netip.AddrPort{relayed}},
	} {
		v := scene(1)
		v.Setup.Engine, v.Setup.Policies = "haproxy", []Policy{NewPolicy(http, vip).WithDefaults()}
		p := &v.Setup.Policies[0]
		p.Only, p.Fallback = []string{"id1"}, ToAll
		v.Servers[1].Relay = Relay{Ports: []uint16{80}, Key: "key", Fault: tt.fault}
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

// TestDestinations: only some policies lead to the relay.
func TestDestinations(t *testing.T) {
	https, _ := Lookup("https")
	for _, tt := range []struct {
		name   string
		engine string
		change func(*Policy)
		port   uint16
	}{
		{"a proxy", "haproxy", nil, 10443},
		{"the kernel, which keeps addresses", "ipvs", nil, 443},
		{"another port", "haproxy", func(p *Policy) { p.ServerPort = 8443 }, 8443},
		{"the administrator's own", "haproxy", func(p *Policy) { p.Check.Proxy = true }, 443},
	} {
		v := scene(1)
		p := NewPolicy(https, vip).WithDefaults()
		if tt.change != nil {
			tt.change(&p)
		}
		p.Only, p.Fallback = []string{"id1"}, ToNone
		v.Setup.Engine, v.Setup.Policies = tt.engine, []Policy{p}
		v.Servers[1].Relay.Ports = []uint16{443}
		targets := Targets(v.Setup, v.Servers)
		if len(targets) != 1 || targets[0].Addr.Port() != tt.port {
			t.Errorf("%s: %v", tt.name, targets)
			continue
		}
		if tt.port != 10443 {
			continue
		}
		if !targets[0].Check.Proxy || !targets[0].AsksRelay {
			t.Errorf("%s: %+v", tt.name, targets[0])
		}
		if ports, _ := v.Setup.Watched("id1"); !slices.Equal(ports, []uint16{443, 10443}) {
			t.Errorf("%s: it looks at %v", tt.name, ports)
		}
	}
}

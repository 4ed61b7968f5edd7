package lbtool

import (
	"net/netip"
	"testing"

	"iwx/lib/lb"
	"iwx/lib/lb/health"
)

// member is a server of a policy with a verdict.
func member(name string, state health.State) lb.MemberReport {
	m := lb.MemberReport{Server: name, Name: name, In: state != health.Down, Verdict: health.Verdict{State: state}}
	if m.In {
		m.Weight = lb.DefaultWeight
	}
	return m
}

// pool is a policy with its servers.
func pool(service string, members ...lb.MemberReport) lb.ServiceReport {
	named, err := lb.Lookup(service)
	if err != nil {
		panic(err)
	}
	return lb.ServiceReport{Policy: lb.NewPolicy(named, netip.MustParseAddr("192.0.2.80")).WithDefaults(), Members: members}
}

func TestVerdict(t *testing.T) {
	up, down, drained := member("web1", health.Up), member("web2", health.Down), member("web3", health.Up)
	drained.Draining = true
	pending := member("web2", health.Up)
	pending.In, pending.Pending, pending.Weight = false, true, 0
	gone := pool("imap", down)
	gone.InForce = string(lb.ToNone)
	other := pool("http", up)
	other.Policy.VIP = netip.MustParseAddr("2001:db8::80")
	tests := []struct {
		pools   []lb.ServiceReport
		stopped bool
		want    string
	}{
		{nil, false, "no policies yet: iwx-lb add web"},
		{[]lb.ServiceReport{pool("http", up)}, false, "1 policy: ok"},
		{[]lb.ServiceReport{pool("http", up), pool("https", up, drained)}, false, "2 policies: ok; drained: web3"},
		{[]lb.ServiceReport{pool("http", up, down), gone, pool("smtp", up)}, false, "3 policies: 1 failed (imap), 1 warning (http), 1 ok"},
		{[]lb.ServiceReport{pool("http", up, pending)}, false, "1 policy: 1 warning (http)"},
		{[]lb.ServiceReport{pool("https", down, pending)}, false, "1 policy: 1 failed (https)"},
		{[]lb.ServiceReport{gone}, true, "1 policy: 1 warning (imap)"},
		{[]lb.ServiceReport{pool("http", up, down), other}, false, "2 policies: 1 warning (http on 192.0.2.80), 1 ok"},
		{[]lb.ServiceReport{pool("8080", member("web1", health.Unknown))}, false, "1 policy: 1 unknown (8080)"},
	}
	for _, tt := range tests {
		if got := verdict(&lb.Report{Services: tt.pools, Stopped: tt.stopped}); got != tt.want {
			t.Errorf("%q, want %q", got, tt.want)
		}
	}
}

func TestNotInForce(t *testing.T) {
	tests := []struct {
		report lb.Report
		want   string
	}{
		{lb.Report{Engine: "ipvs"}, ""},
		{lb.Report{Engine: "ipvs", Error: "no such device", Stopped: true}, "ipvs does not match the configuration: no such device"},
		{lb.Report{External: true}, "an external balancer is in use; iwx-lb export prints its configuration"},
		{lb.Report{Stopped: true}, "stopped: the manager handles all connections itself"},
	}
	for _, tt := range tests {
		if got := notInForce(&tt.report); got != tt.want {
			t.Errorf("%q, want %q", got, tt.want)
		}
	}
}

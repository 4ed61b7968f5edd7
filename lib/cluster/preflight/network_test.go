package preflight

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"iwx/lib/cluster/prereq"
	"iwx/lib/lb"
)

// TestNetwork: the result follows from the packets that have arrived.
func TestNetwork(t *testing.T) {
	vip := []netip.Addr{netip.MustParseAddr("192.0.2.80"), netip.MustParseAddr("2001:db8::80")}
	all := PathResult{Node: "web1", Sent: vip, Out: vip, In: vip, OwnOut: true, OwnIn: true}
	with := func(change func(*PathResult)) PathResult { c := all; change(&c); return c }
	nat := func(b *Balance) { b.Setup.Policies[0].Forwarding = lb.NAT }
	none := func(b *Balance) { b.Setup.Policies = nil }
	for _, tt := range []struct {
		name   string
		found  PathResult
		change func(*Balance)
		want   Result
	}{
		{"all comes", all, nil, Result{prereq.OK, "packets with 192.0.2.80, 2001:db8::80 pass to and from web1", ""}},
		{"foreign sources are dropped", with(func(c *PathResult) { c.Out = vip[1:] }), nil,
			Result{prereq.Fail, "packets from web1 with source 192.0.2.80 do not arrive: the network filters foreign source addresses", "--forwarding nat"}},
		{"before there is a policy", with(func(c *PathResult) { c.Out = nil }), none, Result{prereq.Fail, "192.0.2.80, 2001:db8::80 do not arrive", "iwx-lb engine haproxy"}},
		{"and no policy minds", with(func(c *PathResult) { c.Out = nil }), nat, Result{prereq.Warn, "; no policy needs it", ""}},
		{"what is passed on is dropped", with(func(c *PathResult) { c.In = nil }), nil,
			Result{prereq.Fail, "packets that the manager forwards to web1 for 192.0.2.80, 2001:db8::80 do not arrive", "--forwarding tun"}},
		{"both ways: what no tunnel helps against", with(func(c *PathResult) { c.Out, c.In = nil, nil }), nil, Result{prereq.Fail, "foreign source addresses", "--forwarding nat"}},
		{"nothing of the node's comes", with(func(c *PathResult) { c.Out, c.OwnOut = nil, false }), nil, Result{prereq.Warn, "no packets from web1 arrive", "UDP port 9"}},
		{"nothing comes to the node", with(func(c *PathResult) { c.In, c.OwnIn = nil, false }), nil, Result{prereq.Warn, "no packets reach web1", "UDP port 9"}},
		{"the node took no part", PathResult{Node: "web1", Unknown: "it is unreachable", Remedy: "iwx-node show web1"}, nil,
			Result{prereq.Warn, "cannot test it: it is unreachable", "iwx-node show web1"}},
		{"the node is gone", PathResult{Node: "web2"}, nil, Result{prereq.Skip, "web1 is no longer a member", ""}},
	} {
		b := balanced(t, "ipvs")
		b.Nodes = []string{"web1"}
		b.TestPaths = func(context.Context) ([]PathResult, error) { return []PathResult{tt.found}, nil }
		if tt.change != nil {
			tt.change(&b)
		}
		got := b.find(t, NameNetwork+" web1")
		if got.Status != tt.want.Status || !strings.Contains(got.Detail, tt.want.Detail) || !strings.Contains(got.Remedy, tt.want.Remedy) || (got.Remedy == "") != (tt.want.Remedy == "") {
			t.Errorf("%s: %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

// TestNetworkIsTriedOnce: one path test is for all nodes, and there is none if nothing depends on
// it.
func TestNetworkIsTriedOnce(t *testing.T) {
	tried := 0
	b := balanced(t, "ipvs")
	b.Nodes = []string{"web1", "web2"}
	b.TestPaths = func(context.Context) ([]PathResult, error) { tried++; return nil, errors.New("no such interface") }
	probes := slices.DeleteFunc(b.Probes(), func(p Probe) bool { return !strings.HasPrefix(p.Name, NameNetwork) })
	for _, p := range probes {
		if got := p.Run(t.Context()); got.Status != prereq.Warn || got.Detail != "cannot test it: no such interface" {
			t.Errorf("%s: %+v", p.Name, got)
		}
	}
	if len(probes) != 2 || tried != 1 {
		t.Errorf("%d probes, tried %d times", len(probes), tried)
	}
	for name, change := range map[string]func(*Balance){
		"haproxy":    func(b *Balance) { b.Setup.Engine = "haproxy" },
		"external":   func(b *Balance) { b.Setup.External = true },
		"no nodes":   func(b *Balance) { b.Nodes = nil },
		"no address": func(b *Balance) { b.Setup.VIPs = nil },
	} {
		other := b
		change(&other)
		if got := other.find(t, NameNetwork); got.Status != prereq.Skip {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

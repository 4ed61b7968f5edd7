package ipvs

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"iwx/lib/lb"
)

// webTable returns HTTP and HTTPS with persistence, and with servers of these weights.
func webTable(shared bool, plain, secure []int) lb.Table {
	table := lb.Table{}
	keys := lb.WebKeys(web.Addr())
	for i, weights := range [][]int{plain, secure} {
		v := virtual("wlc")
		v.Persistence = time.Hour
		if shared {
			v.Clients = keys[1]
		}
		for n, weight := range weights {
			addr := netip.AddrFrom4([4]byte{192, 0, 2, byte(1 + n)})
			v.Servers[netip.AddrPortFrom(addr, keys[i].Port())] = lb.Real{Weight: weight}
		}
		table[keys[i]] = v
	}
	return table
}

func TestCommonPool(t *testing.T) {
	k := newTable()
	common := netip.AddrPortFrom(web.Addr(), commonPort)
	for _, step := range []struct {
		name    string
		flush   bool
		table   lb.Table
		weights string
		marked  bool
	}{
		{"separate pools", false, webTable(false, []int{9, 9}, []int{9, 9}), "map[]", false},
		{"the lower weight counts", false, webTable(true, []int{9, 5, 9}, []int{7, 9, 0}), "map[1:7 2:5 3:0]", true},
		{"one port fails", false, webTable(true, []int{9, 5, 9}, []int{7, 9}), "map[1:7 2:5]", true},
		{"a flushed ruleset", true, webTable(true, []int{9, 5, 9}, []int{7, 9}), "map[1:7 2:5]", true},
		{"open connections outlast it", false, webTable(false, []int{9, 5, 9}, []int{7}), "map[1:0 2:0]", false},
		{"in use again", false, webTable(true, []int{9, 9}, []int{9, 9}), "map[1:9 2:9]", true},
		{"no services", false, lb.Table{}, "map[]", false},
	} {
		if step.flush {
			k.chains = ""
		}
		e := k.engine(t, "192.0.2.10") // A new daemon continues with what the kernel has.
		actual, err := e.Observe(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		apply(t, e, lb.Diff(step.table, actual)...)
		has(t, e, step.table)
		weights := map[byte]uint32{}
		for addr, d := range k.dests[common] {
			weights[addr.Addr().As4()[3]] = d.Weight
		}
		if fmt.Sprint(weights) != step.weights || (k.chains != "") != step.marked {
			t.Errorf("%s: weights %v, chains %q", step.name, weights, k.chains)
		}
	}
	if len(k.services) > 0 {
		t.Errorf("left behind: %v", k.services)
	}
}

// A drain has to wait for the connections in the common pool too.
func TestCommonPoolCountsForBothPorts(t *testing.T) {
	k := newTable()
	e := k.engine(t, "192.0.2.10")
	apply(t, e, lb.Diff(webTable(true, []int{9}, []int{9}), lb.Table{})...)
	servers := k.dests[netip.AddrPortFrom(web.Addr(), commonPort)]
	for addr, d := range servers {
		d.ActiveConnections = 3
		servers[addr] = d
	}
	list, err := e.Sessions(t.Context())
	if err != nil || len(list) != 2 || list[0].Active != 3 || list[1].Active != 3 {
		t.Errorf("%v, %v", list, err)
	}
}

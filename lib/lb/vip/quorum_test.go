package vip_test

import (
	"net/netip"
	"strings"
	"testing"

	"iwx/lib/lb/vip"
)

// TestQuorumIP: the quorum IP of an administrator becomes iwx's, and goes when another manager has it.
func TestQuorumIP(t *testing.T) {
	manager, node := link(t)
	for _, addr := range []netip.Prefix{netip.MustParsePrefix("192.0.2.10/24"), netip.MustParsePrefix("2001:db8::10/64")} {
		quorum := item(t, addr.Addr().String(), vip.Spec{Role: vip.Announced, Quorum: true})
		if addr.Addr().Is4() { // it comes before the server's own address, which the kernel would delete with it
			manager.ip("address delete 192.0.2.1/24 dev eth0")
		}
		manager.ip("address add " + addr.String() + " dev eth0 nodad")
		if addr.Addr().Is4() {
			manager.ip("address add 192.0.2.1/24 dev eth0")
		}
		manager.apply(quorum)
		manager.remove(quorum)
		if left := manager.addresses("eth0"); strings.Contains(left, addr.Addr().String()+"/") || !strings.Contains(left, "192.0.2.1/24") {
			t.Errorf("after the removal of %s: %s", addr, left)
		}

		// The new manager has it, and the old one does not get it back.
		node.apply(quorum)
		var err error
		manager.do(func() { err = manager.Apply(t.Context(), quorum) })
		if err == nil || !strings.Contains(err.Error(), "is already in use on eth0 by another host, 02:00:00:00:00:02") {
			t.Errorf("%s: %v", addr, err)
		}
	}
}

// TestQuorumIPSecond: a quorum IP that comes after the server's own address is as it should be, once it is iwx's.
func TestQuorumIPSecond(t *testing.T) {
	manager, _ := link(t)
	manager.ip("address add 192.0.2.10/24 dev eth0")
	quorum := item(t, "192.0.2.10", vip.Spec{Role: vip.Announced, Quorum: true})
	manager.apply(quorum)
	manager.do(func() {
		if change, err := manager.Check(t.Context(), quorum); change != "" || err != nil {
			t.Errorf("%q, %v", change, err)
		}
	})
}

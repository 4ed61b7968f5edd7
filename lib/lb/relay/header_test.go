package relay

import (
	"net/netip"
	"testing"
)

// TestNobodyClaimsLoopback: services trust that address most.
func TestNobodyClaimsLoopback(t *testing.T) {
	spec := &Spec{Addr: netip.MustParseAddr("192.0.2.11")}
	for addr, want := range map[string]bool{"127.0.0.1": false, "127.9.9.9": false, "::1": false, "::": false, "10.0.0.5": true, "2001:db8::5": true} {
		if got := spec.mayVisit(netip.MustParseAddr(addr)); got != want {
			t.Errorf("%s: %t", addr, got)
		}
	}
}

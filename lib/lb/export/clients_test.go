package export_test

import (
	"net"
	"net/netip"
	"testing"

	"iwx/lib/lb"
	"iwx/lib/lb/export"
	"iwx/lib/lb/health"
)

func TestExportWaitsForSettings(t *testing.T) {
	plan := &export.Plan{Services: []lb.ServiceReport{{
		Policy:  policy("https", "192.0.2.80", 443, health.HTTPS, func(*lb.Policy) {}),
		Members: []lb.MemberReport{{Name: "web1", Addr: netip.MustParseAddrPort("127.0.0.77:443")}},
	}}}
	plan.PassClientAddresses(t.Context(), true, func() {
		l, err := net.Listen("tcp", "127.0.0.77:10443")
		check(t, err)
		t.Cleanup(func() { l.Close() })
	})
	if port := plan.Services[0].Policy.ServerPort; plan.Warnings != nil || port != 10443 {
		t.Errorf("port %d, warnings %q", port, plan.Warnings)
	}
}

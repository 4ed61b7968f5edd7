package export_test

import (
	"net/netip"
	"testing"

	"iwx/lib/lb"
	"iwx/lib/lb/export"
)

// TestExportUsesRelays: no closed port sends a balancer to the plain one, where every visitor would be the balancer.
func TestExportUsesRelays(t *testing.T) {
	tests := []struct {
		name, format string
		cdn          bool
		http         uint16
	}{
		{name: "HAProxy", format: "haproxy", http: 10080},
		{name: "nginx", format: "nginx", http: 80},
		{name: "HAProxy that terminates TLS", format: "haproxy", cdn: true, http: 80},
	}
	for _, tt := range tests {
		plan := &export.Plan{}
		for _, service := range lb.Group("web") {
			member := lb.MemberReport{Name: "web1", Addr: netip.AddrPortFrom(netip.MustParseAddr("192.0.2.11"), service.Port)}
			plan.Services = append(plan.Services, lb.ServiceReport{
				Policy:  policy(service.Name, "192.0.2.80", service.Port, service.Kind, func(*lb.Policy) {}),
				Members: []lb.MemberReport{member},
			})
		}
		plan.PassClientAddresses(tt.format, true, tt.cdn)
		http, https := plan.Services[0].Members[0].Addr.Port(), plan.Services[1].Members[0].Addr.Port()
		if http != tt.http || https != 10443 || plan.Warnings != nil {
			t.Errorf("%s: ports %d and %d, warnings %q", tt.name, http, https, plan.Warnings)
		}
	}
}

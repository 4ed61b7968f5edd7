package status

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/setup"
	"iwx/lib/site/siteitem"
)

// TestHiddenVisitors: each server that gets no client addresses has a condition, and only a lasting fault is a warning.
func TestHiddenVisitors(t *testing.T) {
	now := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	tests := []struct {
		name, service string
		port          uint16        // to which HAProxy connects
		item          string        // its state
		age           time.Duration // of that state
		off           bool          // lb.client_address
		want          string        // in the detail; "" for no condition
		severity      condition.Severity
	}{
		{name: "HTTP works", service: "http", port: 80, item: converge.StateOK},
		{name: "HTTPS works", service: "https", port: 10443, item: converge.StateOK},
		{name: "only for a CDN", service: "http", port: 80, item: converge.StateOK, off: true, want: "lb.client_address is off"},
		{name: "pending", service: "http", port: 80, item: converge.StatePending, want: "yet"},
		{name: "just applied", service: "https", port: 443, item: converge.StateOK, age: time.Second, want: "yet"},
		{name: "failed", service: "https", port: 443, item: converge.StateFailed, want: "not applied", severity: condition.Warning},
		{name: "blocked", service: "https", port: 443, item: converge.StateOK, age: time.Hour, want: "port 10443", severity: condition.Warning},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			server := &local.Server{}
			server.Now = func() time.Time { return now }
			server.Config.LB.ClientAddress = !test.off
			r := &inspection{Host: setup.Wrap(t.Context(), server)}
			since := now.Add(-test.age).UnixMilli()
			r.Profile.Items = []converge.Result{{Kind: siteitem.KindClientAddress, Name: test.service, State: test.item, Since: since}}

			service, err := lb.Lookup(test.service)
			if err != nil {
				t.Fatal(err)
			}
			m := balancer.Member{Service: &lb.ServiceReport{}}
			m.Service.Policy.Check.Kind, m.Service.Policy.ServerPort = service.Kind, service.Port
			m.Manager, m.Weight, m.Verdict.Since = true, 100, now.Add(-time.Hour)
			m.Addr = netip.AddrPortFrom(netip.MustParseAddr("192.0.2.1"), test.port)

			c, found := r.hiddenVisitors(m)
			if found != (test.want != "") || !strings.Contains(c.Detail, test.want) || c.Severity != test.severity {
				t.Errorf("got %v, %+v", found, c)
			}
		})
	}
}

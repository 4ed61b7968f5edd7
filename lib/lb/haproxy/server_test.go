package haproxy

import (
	"strings"
	"testing"

	"iwx/lib/lb"
)

// TestServerNames: the data in a server's name can be read back, and only servers that expect the
// PROXY protocol get it.
func TestServerNames(t *testing.T) {
	at := addr("[2001:db8::11]:10443")
	for _, want := range []lb.Real{
		{Name: "web1", Weight: 7}, {Name: "web1.example", Weight: 7, Local: true},
		{Name: "web1", Weight: 7, Proxy: true}, {Name: "web1", Weight: 7, Local: true, Proxy: true},
	} {
		s := realServer{name: serverName(at, want), weight: want.Weight}
		is, ours := parseName("192.0.2.10:443", s.name)
		is.weight = s.weight
		if !ours || is.addr != at || is.reported() != want {
			t.Errorf("%s: %v %+v", s.name, is.addr, is.reported())
		}
		if proxied := strings.HasSuffix(serverValues(at, lb.Virtual{}, want), " send-proxy-v2"); proxied != want.Proxy {
			t.Errorf("%s: the PROXY protocol: %v", s.name, proxied)
		}
	}
}

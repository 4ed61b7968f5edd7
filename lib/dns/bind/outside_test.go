package bind

import (
	"strings"
	"testing"
	"time"

	"iwx/lib/dns/dnsitem"
)

// TestOutsideClassless checks that zones with a slash in their name (RFC 2317) are compared too.
func TestOutsideClassless(t *testing.T) {
	if !alone(t) {
		return
	}
	c := &cluster{manager: newNamed(t, 1, ""), primary: Primary{Key: dnsitem.Key{Name: dnsitem.KeyName, Secret: newKey()}}}
	outside := newNamed(t, 2, "")
	const name = "0/25.2.0.192.in-addr.arpa"
	c.serve(t, Zone{Name: name, Text: func(uint32) string {
		return "$TTL 300\n@ SOA ns.example. hostmaster.example. 1 3600 600 86400 300\n@ NS ns.example.\n"
	}})
	c.manager.Now = func() time.Time { return time.Now().Add(time.Hour) }
	if err := c.manager.CheckOutside(t.Context(), outside.Address); err == nil || !strings.Contains(err.Error(), name) {
		t.Errorf("a secondary without the zone: %v", err)
	}
}

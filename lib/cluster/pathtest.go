package cluster

import (
	"net/netip"

	"iwx/lib/lb/health"
)

// PathTest orders a node to test the network between it and its manager. The node sends packets
// to the manager with the virtual IPs as their source, as answers to clients have with direct
// routing. It also reports which of the manager's packets to the virtual IPs arrive. A path test
// changes nothing.
type PathTest struct {
	Nonce string           `json:"nonce"` // in every packet of this path test with this node
	Paths []TestedPath     `json:"paths"`
	Ports []netip.AddrPort `json:"ports"` // to connect to, as a visitor would
}

// TestedPath is a virtual IP, and the manager's own address in the same network.
type TestedPath struct{ VIP, Manager netip.Addr }

// PathTestReport is a node's report after a path test.
type PathTestReport struct {
	Nonce string       `json:"nonce"`
	Came  []netip.Addr `json:"came,omitempty"`  // the addresses at which packets arrived, also its own
	Error string       `json:"error,omitempty"` // why it could not take part

	Ports    map[netip.AddrPort]health.Outcome `json:"ports,omitempty"`    // without those that it has no route to
	Gateways []netip.Addr                      `json:"gateways,omitempty"` // of its default routes
	Filtered []uint16                          `json:"filtered,omitempty"` // ports that its ufw closes to visitors
	Strict   string                            `json:"strict,omitempty"`   // the interface whose rp_filter drops visitors
}

// Check refuses a report that exceeds the limits, and shortens its texts.
func (t *PathTestReport) Check() error {
	var b bounds
	b.pathTest(t)
	return b.err()
}

func (b *bounds) pathTest(t *PathTestReport) {
	b.names("nonce", t.Nonce)
	b.length("addresses in a path test", max(len(t.Came), len(t.Ports), len(t.Gateways), len(t.Filtered)), maxItems)
	for _, outcome := range t.Ports {
		b.names("outcome of a path test", string(outcome))
	}
	b.texts(&t.Error)
}

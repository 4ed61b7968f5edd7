package cluster

import (
	"net/netip"
	"time"

	"iwx/lib/lb/health"
)

// PathTest orders a node to test the network between it and its manager. The node sends packets
// to the manager with the virtual IPs as their source, as answers to clients have with direct
// routing. It also reports which of the manager's packets to the virtual IPs arrive. A path test
// changes nothing. Its text is Orders.PathTest.
type PathTest struct {
	Until time.Time // when it ends, to the millisecond
	Nonce string    // in every packet of this path test with this node
	Paths []TestedPath
	Ports []netip.AddrPort // to connect to, as a visitor would; only for nodes with host.Facts.Network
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

package harness

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/sockets"
)

// Block returns a block of loopback addresses, "127.a.b.", that is the test's own.
func Block(t *testing.T) string {
	t.Helper()
	block, err := claimBlock(t.Cleanup)
	if err != nil {
		t.Fatal(err)
	}
	return block
}

// claimBlock returns a block of loopback addresses, "127.a.b.", that no other
// script has, in this process or another: a port on its last address stands for
// it until the script ends.
// All are of the same length, as the columns of tables depend on it.
func claimBlock(cleanup func(func())) (string, error) {
	for a := 20; a < 100; a++ {
		for b := range 10 {
			block := fmt.Sprintf("127.%d.%d.", a, b)
			l, err := net.Listen("tcp", block+"254:2480")
			if err != nil {
				continue
			}
			if hasLeftovers(block, l) {
				l.Close()
				continue
			}
			cleanup(func() { l.Close() })
			return block, nil
		}
	}
	return "", fmt.Errorf("no block of loopback addresses is free")
}

// hasLeftovers reports whether a killed test has left a server in a block, or one of its addresses on the loopback
// interface. Connections to such an address would come from the address itself instead of 127.0.0.1.
func hasLeftovers(block string, claim net.Listener) bool {
	const tables = "/proc/thread-self/net" // A test may have given the first thread another network.
	for _, other := range append(sockets.Listeners(tables, "tcp"), sockets.Listeners(tables, "udp")...) {
		if at := other.At.String(); strings.HasPrefix(at, block) && at != claim.Addr().String() {
			return true
		}
	}
	assigned, _ := net.InterfaceAddrs() // Where they cannot be listed, no test can have added one.
	return slices.ContainsFunc(assigned, func(a net.Addr) bool { return strings.HasPrefix(a.String(), block) })
}

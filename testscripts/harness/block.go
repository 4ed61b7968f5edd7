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
// it until the script ends. A block where a server of a killed test listens is not free.
// All are of the same length, as the columns of tables depend on it.
func claimBlock(cleanup func(func())) (string, error) {
	for a := 20; a < 100; a++ {
		for b := range 10 {
			block := fmt.Sprintf("127.%d.%d.", a, b)
			l, err := net.Listen("tcp", block+"254:2480")
			if err != nil {
				continue
			}
			const tables = "/proc/thread-self/net" // a test may have given the first thread another network
			if slices.ContainsFunc(append(sockets.Listeners(tables, "tcp"), sockets.Listeners(tables, "udp")...), func(other sockets.Listener) bool {
				return strings.HasPrefix(other.At.String(), block) && other.At.String() != l.Addr().String()
			}) {
				l.Close()
				continue
			}
			cleanup(func() { l.Close() })
			return block, nil
		}
	}
	return "", fmt.Errorf("no block of loopback addresses is free")
}

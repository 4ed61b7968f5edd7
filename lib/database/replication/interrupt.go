package replication

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/command"
)

// stopReceiving stops the replica's IO thread. status is from ReplicaStatus.
//
// MariaDB 11.8 cannot interrupt an attempt to connect, which takes a minute if the primary is off or drops packets. So
// that attempt is made to fail. Without ss(8) or nft(8), the stop may have to wait for it.
func stopReceiving(ctx context.Context, s *database.Server, status map[string]string) error {
	if status["Slave_IO_Running"] == "Connecting" {
		primary := net.JoinHostPort(status["Master_Host"], status["Master_Port"])
		_, _ = command.Output(ctx, "ss", "--kill", "--tcp", "--numeric", "state", "syn-sent", "dst", primary)
		cleanUp := resetAttempts(ctx, primary)
		defer cleanUp()
	}
	return s.ExecLocally(ctx, "STOP SLAVE IO_THREAD")
}

// resetAttempts has the packet filter reset the pending attempts to connect to an address when they next send, for
// kernels that cannot close sockets. Later connections must work, since the address may be about to move here.
func resetAttempts(ctx context.Context, address string) (cleanUp func()) {
	sockets, _ := command.Output(ctx, "ss", "--no-header", "--tcp", "--numeric", "state", "syn-sent", "dst", address)
	var ports []string
	var destination netip.AddrPort
	for line := range strings.Lines(sockets) {
		fields := strings.Fields(line) // two queue lengths, the local address, and the peer's
		if len(fields) < 4 {
			continue
		}
		local, localErr := netip.ParseAddrPort(fields[2])
		peer, peerErr := netip.ParseAddrPort(fields[3])
		if localErr == nil && peerErr == nil {
			ports = append(ports, fmt.Sprint(local.Port()))
			destination = peer
		}
	}
	if ports == nil {
		return func() {}
	}

	// The ports expire by themselves, in case this process is killed.
	const rules = `table %s {
		set attempts { type inet_service; timeout 1m; elements = { %s }; }
		chain output { type filter hook output priority 0; tcp sport @attempts tcp dport %d tcp flags syn reject with tcp reset; }
	}`
	table := fmt.Sprintf("inet iwx_replica_%d", os.Getpid())
	_, _ = command.Output(ctx, "nft", fmt.Sprintf(rules, table, strings.Join(ports, ", "), destination.Port()))
	return func() {
		_, _ = command.Output(context.WithoutCancel(ctx), "nft", "delete table "+table)
	}
}

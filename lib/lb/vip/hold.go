package vip

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"iwx/lib/converge/firewall"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Clients wait while another server takes over their addresses: this one drops packets, and TCP repeats them. The kernel
// ends that after a limit, whatever happens to this program.

// Tables in nftables, nft(8).
const (
	holdTable = "inet iwx-hold"
	fileTable = "inet iwx-files"
)

// Delay is Hold, DelayClients, or a result of HoldAllBut.
type Delay func(ctx context.Context, run command.Func, addresses []netip.Addr, limit time.Duration, except ...uint16) error

// Hold drops the first packet of every new TCP connection to the addresses, except at some ports. Clients repeat it
// after 1, 3 and 7 seconds. Connections that are open go on.
func Hold(ctx context.Context, run command.Func, addresses []netip.Addr, limit time.Duration, except ...uint16) error {
	return drop(ctx, run, firewall.Opening, addresses, limit, except)
}

// HoldAllBut returns a Hold that still accepts new connections from this server and from the given ones. A request in
// progress may need them to finish, to reach its database for example.
func HoldAllBut(servers []netip.Addr) Delay {
	accept := []string{"iif lo"}
	for _, addr := range servers {
		accept = append(accept, firewall.From(host.Single(addr)))
	}
	return func(ctx context.Context, run command.Func, addresses []netip.Addr, limit time.Duration, except ...uint16) error {
		return drop(ctx, run, firewall.Opening, addresses, limit, except, accept...)
	}
}

// DelayClients drops all TCP packets to the addresses, except at some ports. It replaces Hold. Nothing that clients send
// is refused while the programs that they are connected to end.
func DelayClients(ctx context.Context, run command.Func, addresses []netip.Addr, limit time.Duration, except ...uint16) error {
	return drop(ctx, run, "meta l4proto tcp", addresses, limit, except)
}

// HoldPorts also holds new connections to ports that Hold or DelayClients has spared, at the same addresses and until the
// same time.
func HoldPorts(ctx context.Context, run command.Func, ports []uint16) error {
	text := ""
	for _, port := range ports {
		for _, to := range []string{"ip daddr @ipv4", "ip6 daddr @ipv6"} {
			text += fmt.Sprintf("insert rule %s in %s tcp dport %d %s drop; ", holdTable, to, port, firewall.Opening)
		}
	}
	return nft(ctx, run, text)
}

// drop installs nftables rules that drop the packets to the addresses that fit match, an nft expression,
// unless they go to a port in except or fit an expression in accept. It replaces earlier such rules. The addresses
// expire from their set after limit, so the kernel ends the dropping even if this process dies.
func drop(ctx context.Context, run command.Func, match string, addresses []netip.Addr, limit time.Duration, except []uint16, accept ...string) error {
	text := newTable(holdTable)
	for _, expression := range accept {
		text += fmt.Sprintf("add rule %s in %s accept; ", holdTable, expression)
	}
	for _, port := range except {
		text += fmt.Sprintf("add rule %s in tcp dport %d accept; ", holdTable, port)
	}
	for name, family := range map[string]string{"ip": "ipv4", "ip6": "ipv6"} {
		text += fmt.Sprintf("add set %s %s { type %[2]s_addr; flags timeout; }; ", holdTable, family)
		text += fmt.Sprintf("add rule %s in %s daddr @%s %s drop; ", holdTable, name, family, match)
	}
	for _, addr := range addresses {
		name := "ipv4"
		if addr.Is6() {
			name = "ipv6"
		}
		text += fmt.Sprintf("add element %s %s { %s timeout %ds }; ", holdTable, name, addr, int(limit.Seconds()))
	}
	return nft(ctx, run, text)
}

// DelayFiles drops the packets of all NFS clients but except, for at most limit. The clients retry for as long
// as it takes, so the programs that use the files see a delay and no error.
func DelayFiles(ctx context.Context, run command.Func, limit time.Duration, except netip.Addr) error {
	const nfsd = 2049
	text := newTable(fileTable) +
		fmt.Sprintf("add set %s ports { type inet_service; flags timeout; }; ", fileTable) +
		fmt.Sprintf("add rule %s in %s accept; ", fileTable, firewall.From(host.Single(except))) +
		fmt.Sprintf("add rule %s in tcp dport @ports drop; ", fileTable) +
		fmt.Sprintf("add element %s ports { %d timeout %ds }; ", fileTable, nfsd, int(limit.Seconds()))
	return nft(ctx, run, text)
}

// newTable returns the commands that replace a table by one with an empty chain, which sees packets before all others.
func newTable(name string) string {
	return fmt.Sprintf("add table %[1]s; delete table %[1]s; add table %[1]s; add chain %[1]s in { type filter hook prerouting priority -300; }; ", name)
}

func nft(ctx context.Context, run command.Func, text string) error {
	_, err := run(ctx, "nft", text)
	return fault.Wrap(firewall.Explain(err), "hold client connections: nft")
}

// Release removes the rules of Hold, DelayClients and DelayFiles. Repeating it is safe.
func Release(ctx context.Context, run command.Func) {
	for _, table := range []string{holdTable, fileTable} {
		_, _ = run(ctx, "nft", "delete table "+table) // the table may not exist
	}
}

// CutClients resets the open TCP connections of this server's programs at the addresses, except at some ports, with ss(8).
// So clients connect again at once, and not only when they send something. Before it gives up an address, a server has to
// do that: later it cannot send from there.
func CutClients(ctx context.Context, run command.Func, addresses []netip.Addr, except ...uint16) error {
	for _, addr := range addresses {
		filter := "src " + addr.String()
		if addr.Is6() {
			filter = "src [" + addr.String() + "]"
		}
		for _, port := range except {
			filter += fmt.Sprintf(" and sport != :%d", port)
		}
		if _, err := run(ctx, "ss", "--kill", "--tcp", "--numeric", "state", "connected", filter); err != nil {
			return fmt.Errorf("reset the connections to %s: ss: %w", addr, fault.WithStderr(err))
		}
	}
	return nil
}

package relayhost

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"strconv"
	"strings"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/lb/relay"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// table has the relay's rules in nftables.
const table firewall.Table = "iwx-relay"

// Other programs test single bits of a mark, so these have none that Docker, Kubernetes, Calico, Cilium or Tailscale use.
const (
	mark          = 0x69 // on the relay's connections, and on the replies of this server's own programs
	forwardedMark = 0x6a // on the replies from a container
)

// marks returns the chains that mark the replies to the relay. They mark the connection and not the socket,
// so that they also work for a service in a container, whose replies are forwarded.
//
// They do not depend on the ports in use, since connections stay open when their service is no longer balanced. They also
// apply ufw's bans to the relay's connections.
func marks(spec relay.Spec) string {
	opened, unchanged := "", ""
	for _, addr := range destinations(spec) {
		// The server's own programs connect from the address itself. A client may have a connection of its own with the same
		// ports, which is not new.
		family := firewall.Family(addr)
		opened += fmt.Sprintf("%s daddr %s %[1]s saddr != %[2]s tcp dport %s ct state new ct mark set %#x\n",
			family, addr, portSet(lb.Ports(lb.Proxiable())), mark)
		unchanged += fmt.Sprintf("ct mark %#x snat %s to %[2]s saddr\n", mark, family)
	}
	replies := fmt.Sprintf("ct mark %#x ct direction reply meta mark set %#[1]x\n", mark)
	forwarded := fmt.Sprintf("ct mark %#x ct direction reply iif != lo meta mark set %#x\n", mark, forwardedMark)
	const beforeNAT = -110 // and after the rules of others that restore their marks
	chains := firewall.Chain("route", "output", beforeNAT, opened+replies)
	chains += firewall.Chain("filter", "prerouting", beforeNAT, forwarded)
	if rules := bans(); rules != "" {
		chains += firewall.Chain("filter", "output", beforeNAT+1, rules)
	}

	// Only the first NAT rule counts. A later one that masquerades everything would give all clients the server's address.
	const beforeOthers = -190
	chains += firewall.Chain("nat", "postrouting", beforeOthers, unchanged)
	if spec.SiteUIDs == "" {
		return chains
	}
	ports, rejections := portSet(lb.ProxyPorts(lb.Proxiable())), ""
	for _, is4 := range []bool{true, false} {
		servers := lists.Filter(spec.Servers, func(addr netip.Addr) bool { return addr.Is4() == is4 })
		if len(servers) > 0 {
			rejections += fmt.Sprintf("meta skuid %s tcp dport %s %s daddr { %s } reject with tcp reset\n",
				spec.SiteUIDs, ports, firewall.Family(servers[0]), lists.Join(servers, ", ", netip.Addr.String))
		}
	}
	return chains + firewall.Chain("filter", "output", 0, rejections)
}

// bans returns the rules that apply ufw's bans to the relay's new connections, or "" if there are none.
func bans() string {
	rules := firewall.UFWBans("/")
	if rules == "" {
		return ""
	}
	exceptions := fmt.Sprintf("ct state != new accept\nct mark != %#x accept\n", mark)
	// The probes come from addresses that are on lists of bogons.
	exceptions += fmt.Sprintf("ip saddr %s accept\nip6 saddr %s accept\n", relay.Stranger(true), relay.Stranger(false))
	return exceptions + rules
}

// portSet returns an anonymous set of nft(8).
func portSet(ports []uint16) string {
	return "{ " + lists.Join(ports, ", ", func(port uint16) string { return strconv.Itoa(int(port)) }) + " }"
}

func putMarks(ctx context.Context, chains string) error { return explain(table.Put(ctx, chains)) }

// Available returns an error if the relay cannot run on this server. It changes nothing.
func Available(ctx context.Context) error {
	cmd := command.Clean(ctx, "nft", "--check", "-f", "-")
	cmd.Stdin = strings.NewReader(fmt.Sprintf("table inet %s-test {\n%s}\n", table, marks(relay.Spec{Addr: relay.StandIn(true)})))
	_, err := command.Capture(cmd)
	return explain(firewall.Explain(err))
}

// WithoutRelay is the way out for a server that cannot run the relay.
const WithoutRelay = "or let all visitors appear as the manager: iwx-cluster-setup config set lb.client_address=false"

// explain adds the remedy to an error of nft.
func explain(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, exec.ErrNotFound):
		missing := fault.New(fault.Failed, "the relay needs the package nftables, which is not installed")
		return fault.Hint(missing, "%s; %s", host.FamilyOf("").Install(host.NFTables), WithoutRelay)
	}
	return fault.Hint(fault.Errorf("the kernel does not accept the relay's rules: %w", err), "use a kernel with nftables, %s", WithoutRelay)
}

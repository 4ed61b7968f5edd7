package relayhost

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strconv"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/lb/relay"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// table has the relay's rules in nftables.
const table = firewall.Relay

// Other programs test single bits of a mark, so these have none that Docker, Kubernetes, Calico, Cilium or Tailscale use.
const (
	mark          = 0x69 // on the relay's connections, and on the replies of this server's own programs
	forwardedMark = 0x6a // on the replies from a container
)

// marks returns the chains that mark the replies to the relay. They mark the connection and not the socket,
// so that they also work for a service in a container, whose replies are forwarded.
//
// They do not depend on the ports in use, since connections stay open when their service is no longer balanced. They also
// apply ufw's rules to the relay's connections.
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
	if bans := firewall.UFWBans("/"); bans != "" {
		chains += firewall.Chain("filter", "output", beforeNAT+1, onlyVisitors(nil)+bans)
	}
	if sets, rules := firewall.Enforce(restrictions(spec)); rules != "" && spec.FollowsUFW {
		chains += sets + firewall.Chain("filter", "output", beforeNAT+2, onlyVisitors(checkers(spec))+rules)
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

// onlyVisitors returns the rules that accept all packets but the first of a relayed connection, and those from some networks.
func onlyVisitors(except []netip.Prefix) string {
	rules := fmt.Sprintf("ct state != new accept\nct mark != %#x accept\n", mark)
	// An upgrade does not restart the relay, and that of 0.2.3587 probes from these addresses.
	except = append(except, host.Single(relay.Stranger(true)), host.Single(relay.Stranger(false)))
	for _, network := range except {
		rules += firewall.From(network) + " accept\n"
	}
	return rules
}

// checkers returns the addresses from which the checks and the probes of the services come.
func checkers(spec relay.Spec) []netip.Prefix {
	list := slices.Concat(spec.Managers, spec.Proxies)
	if spec.ProbeFrom.IsValid() {
		list = append(list, host.Single(spec.ProbeFrom))
	}
	return list
}

func restrictions(spec relay.Spec) []firewall.Restriction {
	own := []netip.Addr{spec.Addr}
	addresses, _ := host.Addresses() // Without them, only the rules for any address and for the relay's count.
	for _, address := range addresses {
		own = append(own, address.Addr())
	}
	return firewall.UFWRestrictions("/", spec.Ports, own, spec.Cluster)
}

// portSet returns an anonymous set of nft(8).
func portSet(ports []uint16) string {
	return "{ " + lists.Join(ports, ", ", func(port uint16) string { return strconv.Itoa(int(port)) }) + " }"
}

func putMarks(ctx context.Context, chains string) error { return explain(table.Put(ctx, chains)) }

// Available returns an error if the relay cannot run on this server. It changes nothing.
func Available(ctx context.Context) error {
	return explain(firewall.Try(ctx, marks(relay.Spec{Addr: relay.StandIn(true)})))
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

package balancer

import (
	"context"
	"fmt"
	"os/exec"
	"time"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/sys/atomicfile"
)

// clearWayToIPVS keeps the rules of other programs from dropping or taking the packets that IPVS is to balance. A server
// without those programs gets no rules, so that it need not track connections.
func (b *balancer) clearWayToIPVS(ctx context.Context, w *wanted) (time.Duration, error) {
	chains := ""
	if atomicfile.Exists("/run/firewalld") || firewall.UFW("/") != nil {
		chains += untrackClosing(&w.setup)
	}
	if _, err := exec.LookPath("dockerd"); err == nil {
		chains += keepDestinations(&w.setup)
	}
	if !firewall.Installed() {
		return lookEvery, nil
	}
	return lookEvery, firewall.Direct.Put(ctx, chains)
}

// untrackClosing returns the chain for ufw and firewalld. With direct routing, the manager sees only the client's half of a
// connection, so those would drop its closing packets as invalid.
func untrackClosing(setup *lb.Setup) string {
	rules := ""
	for _, p := range setup.Policies {
		if setup.KeepsVIP(&p) && !setup.External {
			rules += firewall.To(p.Key()) + " tcp flags & (fin | rst) != 0 notrack\n"
		}
	}
	if rules == "" {
		return ""
	}
	return firewall.Chain("filter", "prerouting", -300, rules)
}

// keepDestinations returns the chains for Docker, which sends a published port at any address to its container before IPVS
// sees the packet. Only the first NAT rule counts, so these translate each virtual IP to itself.
func keepDestinations(setup *lb.Setup) string {
	rules := ""
	for _, p := range setup.Policies {
		if setup.Forwarding(&p) != lb.Proxy && !setup.External {
			rules += fmt.Sprintf("%s dnat %s to %s\n", firewall.To(p.Key()), firewall.Family(p.VIP), p.VIP)
		}
	}
	if rules == "" {
		return ""
	}
	return firewall.Chain("nat", "prerouting", firewall.BeforeDocker, rules) + firewall.Chain("nat", "output", firewall.BeforeDocker, rules)
}

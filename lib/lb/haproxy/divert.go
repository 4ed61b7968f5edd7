package haproxy

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
)

// diversion returns the nftables chains that send new connections for virtual services to their side ports. Web and mail
// servers can thus listen on all addresses, and they answer whatever HAProxy does not balance.
//
// While the first packet passes the filters, it gets its original port back, so that a firewall's rules for port 80
// apply. The chains exist even without services, because open connections depend on them.
func diversion(services lb.Table) string {
	const open = "ct state established accept\n"
	divert, disguise, reveal := "", open, open
	for _, key := range slices.SortedFunc(maps.Keys(services), netip.AddrPort.Compare) {
		if side := services[key].Listener(key); side != key {
			divert += fmt.Sprintf("%s %s dnat %s to %s\n", firewall.To(key), firewall.Opening, firewall.Family(key.Addr()), side)
			disguise += fmt.Sprintf("%s ct status dnat tcp dport set %d accept\n%[1]s %[3]s drop\n", firewall.To(side), key.Port(), firewall.Opening)
			reveal += fmt.Sprintf("%s ct reply proto-src %d tcp dport set %[2]d\n", firewall.To(key), side.Port())
		}
	}
	chains := firewall.Chain("nat", "prerouting", firewall.BeforeDocker, divert)
	chains += firewall.Chain("nat", "output", firewall.BeforeDocker, divert)
	for _, hook := range []string{"input", "output"} {
		chains += firewall.Chain("filter", hook, -90, disguise) + firewall.Chain("filter", hook, 90, reveal)
	}
	return chains
}

// Divert makes the kernel's rules match the running HAProxy, as is needed after a boot. isKnown is false while HAProxy is
// off or being reloaded. It fails if the kernel cannot divert connections.
func (e *Engine) Divert(ctx context.Context) (isKnown bool, err error) {
	e.changing.Lock()
	defer e.changing.Unlock()
	current, err := e.observe(ctx)
	if err != nil || current.running && current.services == nil { // it is being reloaded
		return false, err
	}
	return current.running, firewall.Diverted.Put(ctx, diversion(current.services))
}

package status

import (
	"cmp"
	"net/netip"

	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/condition"
	"iwx/lib/converge/firewall"
	"iwx/lib/desired"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
)

// reportNetwork reports what keeps visitors from the cluster, and what is open to them but should not be.
func (r *inspection) reportNetwork() error {
	if r.Sandboxed() {
		return nil
	}
	c, err := desired.LoadAddresses(r.Ctx, r.Server)
	if err = cmp.Or(err, r.ReadFacts(netip.Addr{}, netip.Addr{})); err != nil {
		return err
	}
	r.Own = append(r.Own, balancer.PathConditions(r.Server, &c.Balancing)...)
	r.compareAllowLists(&c.Balancing)
	private, anyPublic := c.Unpublished()
	if private != nil {
		r.note(condition.KindAddresses, "private", "the internet cannot reach "+human.JoinAtMost(private, 4)+"; behind NAT, set cluster.public_addresses, see iwx-network(7)")
	}
	settings := r.Config.Cluster
	if anyPublic && !settings.Firewall && (!settings.CloseOwnPorts || firewall.HasOtherNFS("")) {
		exposed := "NFS"
		if r.Uses.Databases && !settings.CloseOwnPorts {
			exposed = "NFS and MariaDB"
		}
		r.note(condition.KindFirewall, "off", exposed+" may be open to the internet: iwx-cluster-setup enable firewall")
	}
	if r.Config.LB.Proxies != "" && !c.Balancing.External {
		r.note(condition.KindProxies, "unused", "it applies only to an external balancer; for a CDN, set lb.cdn")
	}
	if firewall.UFW("/") != nil { // asking firewalld would take too long
		h := r.PreflightHost(preflight.Manager)
		h.Services = c.PortsInUse()
		if found := h.Firewall(r.Ctx); found.Status == prereq.Warn {
			r.add(condition.KindUFW, "blocks ports", condition.Warning, found.Detail, found.Remedy)
		}
	}
	return nil
}

// missingAddress says if the quorum IP or the manager's own address has left its interface, and what to do about it.
func (r *inspection) missingAddress() (detail, hint string) {
	if successor, _ := r.Store.Successor(r.Ctx); successor != nil { // It has given up the quorum IP on purpose.
		return "", ""
	}
	const restore = "restore it in the system's network configuration; see ip -brief address"
	switch quorum, own := r.Identity.Manager.Addr(), r.Identity.Address; {
	case host.LacksAddress(quorum):
		hint = restore + "\nto use another one: iwx-cluster-setup quorum-ip NEW"
		if standby, err := r.Store.Standby(r.Ctx); err == nil && standby.Quorum {
			hint = "iwx-queued adds it unless another server is the manager: journalctl -u iwx-queued"
		}
		return "the quorum IP " + quorum.String() + " is not on any interface of this server", hint
	case own.IsValid() && host.LacksAddress(own):
		return "this server's address " + own.String() + " is not on any interface", restore
	}
	return "", ""
}

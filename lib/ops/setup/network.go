package setup

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"strings"

	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/condition"
	"iwx/lib/converge/firewall"
	"iwx/lib/database"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
)

// changeNetwork gives a single server a quorum IP that can move, or moves it to another network. Its cluster address and
// its databases follow. done is false if the ordinary move of the quorum IP remains to be made.
func (here *Host) changeNetwork(to netip.AddrPort) (done bool, err error) {
	ctx, id := context.WithoutCancel(here.Ctx), here.Identity // the steps belong together
	if here.Sandboxed() {
		return false, nil
	}
	if here.Config, err = conf.Load(ctx, here.Paths.Config); err != nil {
		return false, err
	}
	members, err := here.Store.Members(ctx)
	if err = cmp.Or(err, here.ReadFacts(netip.Addr{}, netip.Addr{})); err != nil {
		return false, err
	}
	former, own := id.Manager.Addr(), here.OwnAddress(to.Addr())
	if _, configured := here.Facts.Find(to.Addr()); !configured {
		err = here.Store.HoldQuorumIP(ctx)
	}
	if err != nil || len(members) > 0 || former != id.Address && (own == id.Address || own == former) {
		return false, err
	}
	id.Manager, id.Others, id.Address = to, nil, own
	if err := database.AdmitServers(ctx, here.Server); err != nil {
		return false, err
	}
	if err := here.Store.SetIdentity(ctx, id); err != nil {
		return false, err
	}
	if here.EnablesUnits() { // the daemons read their own address only once
		err = cmp.Or(systemd.Do(ctx, "try-restart", local.DaemonUnit, local.BalanceUnit), here.AwaitAPI(to))
	}
	here.Notef("the quorum IP is now %s, and this server's cluster address is %s", to, own)
	if name, _ := here.Config.Database.Endpoint(); name == former.String() {
		server := strings.Replace(here.Config.Database.Server, name, to.Addr().String(), 1)
		config, _, failed := local.ChangeSettings(ctx, here.Paths, func(f *conf.File) error { return f.Set("database.server", server) })
		if failed != nil {
			return true, fault.Hint(failed, "iwx-cluster-setup config set database.server=%s", server)
		}
		here.Config = config
		here.Notef("database.server is now %s; change any application that has %s instead of localhost as its database host", server, former)
		err = errors.Join(err, database.PutLogins(ctx, here.Server))
	}
	return true, err
}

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
	note := func(kind, state, detail string) {
		r.Own = append(r.Own, condition.Condition{Kind: kind, State: state, Detail: detail, Advice: true})
	}
	private, anyPublic := c.Unpublished()
	if private != nil {
		note("addresses", "private", "the internet cannot reach "+human.JoinAtMost(private, 4)+"; behind NAT, set cluster.public_addresses, see iwx-network(7)")
	}
	if anyPublic && !r.Config.Cluster.Firewall {
		note("firewall", "off", "NFS and MariaDB may be open to the internet: iwx-cluster-setup enable firewall")
	}
	if r.Config.LB.Proxies != "" && !c.Balancing.External {
		note("lb.proxies", "unused", "it applies only to an external balancer; for a CDN, set lb.cdn")
	}
	if firewall.UFW("/") != nil { // asking firewalld would take too long
		h := r.PreflightHost(preflight.Manager)
		h.Services = c.PortsInUse()
		if found := h.Firewall(r.Ctx); found.Status == prereq.Warn {
			r.add("ufw", "blocks ports", condition.Warning, found.Detail, found.Remedy)
		}
	}
	return nil
}

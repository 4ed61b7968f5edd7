package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/standby"
	"iwx/lib/database"
	"iwx/lib/lb/endpoint"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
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
	if here.HasSystemd() { // the daemons read their own address only once
		if err = systemd.Do(ctx, "try-restart", local.DaemonUnit, local.BalanceUnit); err == nil {
			err = here.AwaitAPI(to)
		}
	}
	here.Notef("the quorum IP is now %s, and this server's cluster address is %s", to, own)
	if name, _ := here.Config.Database.Endpoint(); name == former.String() {
		server := strings.Replace(here.Config.Database.Server, name, to.Addr().String(), 1)
		config, _, failed := here.ChangeSettings(ctx, func(f *conf.File) error { return f.Set("database.server", server) })
		if failed != nil {
			return true, fault.Hint(failed, "iwx-cluster-setup config set database.server=%s", server)
		}
		here.Config = config
		here.Notef("database.server is now %s; change any application that has %s instead of localhost as its database host", server, former)
		err = errors.Join(err, database.PutLogins(ctx, here.Server))
	}
	return true, err
}

// addClients tells the firewall check who connects to this server, or would after a takeover. It ignores what it cannot
// read, which the status reports.
func (here *Host) addClients(h *preflight.Host) {
	saved, err := here.Store.Profile().Load(here.Ctx)
	if err != nil {
		return
	}
	members, _ := here.Store.Members(here.Ctx)
	units := here.OptionalUnits()
	if h.Peers = lists.Map(members, func(n cluster.Node) netip.Addr { return n.Address }); !here.IsManager() {
		h.Peers = []netip.Addr{here.Identity.Manager.Addr()}
	}
	if spec := standby.Of(saved.Desired.Items); spec != nil {
		mirror, _ := standby.ReadState(filepath.Join("/", here.Root, spec.Directory))
		h.Peers, units = append(h.Peers, mirror.Peers...), mirror.Units
	}
	h.Limited = map[string][]netip.Prefix{}
	limit := func(port uint16, protocol string, clients []netip.Prefix) {
		h.Limited[fmt.Sprint(port, "/", protocol)] = slices.DeleteFunc(slices.Clone(clients), func(p netip.Prefix) bool {
			_, own := here.Facts.Find(p.Addr())
			return own && p.IsSingleIP()
		})
	}
	if slices.Contains(units, mailPasswordUnit) {
		limit(mail.PasswordPort, "tcp", lists.Map(h.Peers, host.Single))
	}
	if spec := failover.Of(saved.Desired.Items); spec.Armed() {
		ring := lists.Map(spec.Servers, func(s failover.Server) netip.Prefix { return host.Single(s.Address) })
		limit(spec.Port, "tcp", ring)
		limit(5405, "udp", ring) // corosync
	}
	for _, item := range saved.Desired.Items {
		if spec := (endpoint.Spec{}); item.Kind == endpoint.Kind && item.Decode(&spec) == nil {
			limit(spec.Listen.Port(), "tcp", spec.Allow)
		}
	}
}

const mailPasswordUnit = "iwx-mail-password.service"

// AllOptionalUnits returns the units that an administrator may enable on the manager.
func AllOptionalUnits() []string { return []string{local.MetricsUnit, mailPasswordUnit} }

// OptionalUnits returns those that are enabled.
func (here *Host) OptionalUnits() []string {
	return slices.DeleteFunc(AllOptionalUnits(), func(unit string) bool {
		links, _ := filepath.Glob(filepath.Join("/", here.Root, "etc/systemd/system/*.wants", unit))
		return links == nil
	})
}

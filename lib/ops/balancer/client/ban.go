package client

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge/firewall"
	"iwx/lib/desired"
	"iwx/lib/site/realip"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// ParseNetwork reads an address or a network. The bits of an address beyond the mask are dropped.
func ParseNetwork(text string) (netip.Prefix, error) {
	network, err := netip.ParsePrefix(text)
	if addr, failed := netip.ParseAddr(text); failed == nil && addr.Zone() == "" {
		network, err = host.Single(addr), nil
	}
	if err != nil {
		return network, fault.Hint(fault.New(fault.Usage, "%.60q is not an IP address or network", text), "for example 203.0.113.7 or 198.51.100.0/24")
	}
	const mapped = 96 // the length of ::ffff:0:0/96, in which programs log IPv4 clients
	if network.Addr().Is4In6() && network.Bits() >= mapped {
		network = netip.PrefixFrom(network.Addr().Unmap(), network.Bits()-mapped)
	}
	return network.Masked(), nil
}

// Ban stores bans that last for some time, or for ever if that is 0. It refuses all of them if one would block the
// cluster itself, or nearly everybody.
func (b *Balancing) Ban(ctx context.Context, networks []netip.Prefix, lasts time.Duration, reason string) error {
	const maxReason, widest4, widest6 = 200, 8, 16
	if len(reason) > maxReason {
		return fault.New(fault.Usage, "the reason is longer than %d bytes", maxReason)
	}
	if len(networks) > state.MaxBans {
		return fault.New(fault.Usage, "too many networks: %d; the limit is %d", len(networks), state.MaxBans)
	}
	if _, err := exec.LookPath("/usr/sbin/nft"); err != nil && !b.Sandboxed() {
		return fault.Hint(fault.New(fault.Failed, "bans need nftables, which is not installed"),
			"install it on every server: iwx-queue run --baseline -- %s", host.FamilyOf("").InstallPackages("nftables"))
	}
	known, err := desired.LoadAddresses(ctx, b.Server)
	if err != nil {
		return err
	}
	protected, ban := known.Protected(), state.Ban{Since: b.Now(), Who: b.Operator(), Reason: reason}
	if lasts > 0 {
		ban.Until = ban.Since.Add(lasts)
	}
	var bans []state.Ban
	var wrong fault.List
	for _, ban.Network = range networks {
		if p := ban.Network; p.Bits() < widest4 || p.Addr().Is6() && p.Bits() < widest6 {
			wrong.Add(fault.New(fault.Usage, "%s is too large to ban: the limit is /%d, and /%d for IPv6", p, widest4, widest6))
		} else if i := slices.IndexFunc(protected, func(q desired.Protected) bool { return q.Overlaps(p) }); i >= 0 {
			wrong.Add(fault.New(fault.Failed, "cannot ban %s: that would block %s (%s)", p, protected[i].What, protected[i].Prefix))
		}
		bans = append(bans, ban)
	}
	if err := wrong.Join(); err != nil {
		return err
	}
	if b.Setup.External && len(b.Config.LB.TrustedProxies()) > 0 {
		b.Warnf("mail clients that connect through an external proxy can only be blocked there")
	}
	longer, err := b.Store.AddBans(ctx, bans)
	if err == nil && longer != nil {
		b.Warnf("%s is already banned for longer; to shorten that, unban it first", human.JoinAtMost(lists.Map(longer, netip.Prefix.String), 3))
	}
	return err
}

// AwaitBans waits until the servers have applied the present bans. It fails with exit code 3 if one cannot.
func (b *Balancing) AwaitBans(ctx context.Context, limit time.Duration) error {
	if !b.QueueDaemon().Runs() {
		return fault.Hint(fault.New(fault.Unhealthy, "iwx-queued is not running, so the change is not in effect yet"), "systemctl start iwx-queued")
	}
	err := b.awaitItems(ctx, limit, func(kind, name string) bool {
		return kind == firewall.Kind && name == firewall.BansItem || kind == realip.Kind && name == realip.Bans
	})
	if err != nil {
		return err
	}
	nodes, err := b.Store.Statuses(ctx)
	if err != nil {
		return err
	}
	registrations, err := b.Store.Registrations(ctx)
	var wrong fault.List
	for i := range nodes {
		old := slices.ContainsFunc(registrations, func(r cluster.Registration) bool { return r.ID == nodes[i].ID && !r.SelfTests })
		if nodes[i].QueueState() == cluster.StateUnreachable {
			b.Warnf("%s is unreachable, and gets the change when it is back", nodes[i].Name)
		} else if old {
			wrong.Add(fault.Hint(fmt.Errorf("%s does not block anyone: its version of iwx is too old", nodes[i].Name), "iwx-node upgrade %s", nodes[i].Name))
		}
	}
	wrong.Add(err)
	return fault.WithCode(wrong.Join(), fault.Unhealthy)
}

package client

import (
	"cmp"
	"context"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge/firewall"
	"iwx/lib/desired"
	"iwx/lib/site/siteitem"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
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

// essentialAgents has what all browsers have in common, and the user agents of iwx itself and of Let's Encrypt.
const essentialAgents = "mozilla/5.0 (\napplewebkit/537.36 (khtml, like gecko) chrome/\nmobile safari/\nfirefox/\niwx-lb\ngo-http-client/1.1\n" +
	"mozilla/5.0 (compatible; let's encrypt validation server; +https://www.letsencrypt.org)"

var agentText = input.Pattern(`^[ -~]{3,300}$`)

// checkBan fails if a ban would block the cluster itself, or nearly everybody.
func checkBan(ban state.Ban, protected []desired.Protected) error {
	const widest4, widest6 = 8, 16
	switch p := ban.Network; {
	case !p.IsValid() && !agentText().MatchString(ban.Agent):
		return fault.New(fault.Usage, "cannot ban the user agent %.60q: expected 3 to 300 printable ASCII characters", ban.Agent)
	case !p.IsValid() && strings.Contains(essentialAgents, ban.Agent):
		return fault.Hint(fault.New(fault.Failed, "cannot ban the user agent %q: that would block browsers, health checks or Let's Encrypt", ban.Agent),
			"use a part that only the crawler sends, or ban its addresses")
	case p.IsValid() && (p.Bits() < widest4 || p.Addr().Is6() && p.Bits() < widest6):
		return fault.New(fault.Usage, "%s is too large to ban: the limit is /%d, and /%d for IPv6", p, widest4, widest6)
	}
	if i := slices.IndexFunc(protected, func(q desired.Protected) bool { return q.Overlaps(ban.Network) }); i >= 0 {
		return fault.New(fault.Failed, "cannot ban %s: that would block %s (%s)", ban.Network, protected[i].What, protected[i].Prefix)
	}
	return nil
}

// Ban stores bans that last for some time, or for ever if that is 0, and returns them. If one of those that were named is
// not allowed, it stores none. Public lists include reserved networks, so it only warns about those that were listed.
func (b *Balancing) Ban(ctx context.Context, named, listed []state.Ban, lasts time.Duration, reason string) (bans []state.Ban, err error) {
	const maxReason = 200
	if len(reason) > maxReason {
		return nil, fault.New(fault.Usage, "the reason is longer than %d bytes", maxReason)
	}
	all := slices.Concat(named, listed)
	if len(all) > state.MaxBans {
		return nil, fault.New(fault.Usage, "too many networks: %d; the limit is %d", len(all), state.MaxBans)
	}
	networks := len(lists.Filter(all, func(ban state.Ban) bool { return ban.Network.IsValid() }))
	if _, err := exec.LookPath("/usr/sbin/nft"); err != nil && networks > 0 && !b.Sandboxed() {
		return nil, fault.Hint(fault.New(fault.Failed, "bans need nftables, which is not installed"),
			"install it on every server: iwx-queue run --baseline -- %s", host.FamilyOf("").InstallPackages("nftables"))
	}
	known, err := desired.LoadAddresses(ctx, b.Server)
	if err != nil {
		return nil, err
	}
	var wrong, skipped fault.List
	protected, now, who := known.Protected(), b.Now(), b.Operator()
	for i, ban := range all {
		if ban.Since, ban.Who, ban.Reason = now, who, reason; lasts > 0 {
			ban.Until = now.Add(lasts)
		}
		if err := checkBan(ban, protected); err == nil {
			bans = append(bans, ban)
		} else if i < len(named) {
			wrong.Add(err)
		} else {
			skipped.Add(err)
		}
	}
	if len(wrong) > 0 || bans == nil {
		return nil, cmp.Or(wrong.Join(), skipped.Join())
	}
	for _, err := range skipped {
		b.Warnf("skipped: %s", fault.Message(err))
	}
	if networks > 0 && b.Setup.External && len(b.Config.LB.TrustedProxies()) > 0 {
		b.Warnf("mail clients that connect through an external proxy can only be blocked there")
	}
	longer, err := b.Store.AddBans(ctx, bans)
	if err == nil && longer != nil {
		b.Warnf("%s is already banned for longer; to shorten that, unban it first", human.JoinAtMost(lists.Map(longer, state.Ban.String), 3))
	}
	return bans, err
}

// AwaitBans waits until the servers have applied the present bans. It fails with exit code 3 if one cannot.
func (b *Balancing) AwaitBans(ctx context.Context, limit time.Duration) error {
	if !b.QueueDaemon().Runs() {
		return fault.Hint(fault.New(fault.Unhealthy, "iwx-queued is not running, so the change is not in effect yet"), "systemctl start iwx-queued")
	}
	err := b.awaitItems(ctx, limit, func(kind, name string) bool {
		return kind == firewall.Kind && name == firewall.BansItem || kind == siteitem.KindClientAddress && (name == siteitem.NameBans || name == siteitem.NameAgentBans)
	})
	if err != nil {
		return err
	}
	nodes, err := b.Store.Statuses(ctx)
	if err != nil {
		return err
	}
	for i := range nodes {
		if nodes[i].QueueState() == cluster.StateUnreachable {
			b.Warnf("%s is unreachable, and gets the change when it is back", nodes[i].Name)
		}
	}
	return nil
}

package desired

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// ZoneTargets describes where all zones point, in a phrase for each kind of record. It returns nil if the manager serves
// no zones, or cannot tell. Call it before a change of the cluster, and pass the result to ReportZoneTargets afterwards.
func ZoneTargets(ctx context.Context, server *local.Server) []string {
	if server.Config.DNS.Provider == "none" || !host.HasBIND(server.Root) {
		return nil
	}
	c, err := Load(ctx, server)
	if err != nil || c.DNS == nil || c.DNS.Fault != "" {
		return nil
	}
	values := c.ZoneValues(c.DNS.Template)
	addresses := func(list []netip.Addr) string { return lists.Join(list, " ", netip.Addr.String) }
	hosts := func(list []dns.Host) string {
		text := lists.Join(list, ", ", func(h dns.Host) string { return h.Name + " (" + addresses(h.Addrs) + ")" })
		return cmp.Or(text, "no server")
	}
	return []string{
		"sites to " + addresses(values.Web),
		"mail to " + addresses(values.Mail),
		"backup MX records to " + hosts(values.Backups),
		"NS records to " + cmp.Or(strings.Join(values.Nameservers, " "), hosts(values.Servers)),
	}
}

// ReportZoneTargets tells the user which ZoneTargets differ from earlier ones.
func ReportZoneTargets(ctx context.Context, server *local.Server, before []string) {
	changed := slices.DeleteFunc(ZoneTargets(ctx, server), func(target string) bool { return slices.Contains(before, target) })
	if before != nil && len(changed) > 0 {
		server.Notef("the zones now point %s; to find records that do not follow: iwx-dns check", strings.Join(changed, " and "))
	}
}

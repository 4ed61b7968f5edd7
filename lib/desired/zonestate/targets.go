package zonestate

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/lists"
)

// A ClusterWatch is a Watch for a change of the cluster's addresses or servers, which can affect all zones. A nil one
// reports nothing.
type ClusterWatch struct {
	watch   *Watch
	targets []string
}

// WatchCluster notes the answers of all zones, and where their generated records point.
func WatchCluster(ctx context.Context, server *local.Server) *ClusterWatch {
	if !Serves(server) {
		return nil
	}
	w := &Watch{server: server}
	if err := w.load(ctx); err != nil || w.cluster.DNS == nil || w.cluster.DNS.Fault != "" {
		return nil // The status reports why no zones are served.
	}
	w.begin(ctx)
	return &ClusterWatch{w, describeTargets(w.defaults)}
}

// Report says where the generated records point if that has changed, and names the answers that have become worse.
func (c *ClusterWatch) Report(ctx context.Context) {
	if !c.reload(ctx) {
		return
	}
	changed := slices.DeleteFunc(describeTargets(c.watch.defaults), func(target string) bool { return slices.Contains(c.targets, target) })
	if len(changed) > 0 {
		c.watch.server.Notef("the zones now point %s; to find records that do not follow: iwx-dns check", strings.Join(changed, " and "))
	}
	c.watch.Report(ctx, nil)
}

// ReportAnswers only names the answers that have become worse.
func (c *ClusterWatch) ReportAnswers(ctx context.Context) {
	if c.reload(ctx) {
		c.watch.Report(ctx, nil)
	}
}

// reload reads the cluster again, and reports whether it still serves zones and has changed for them.
func (c *ClusterWatch) reload(ctx context.Context) bool {
	if c == nil || !Serves(c.watch.server) || ctx.Err() != nil {
		return false
	}
	w := c.watch
	formerAddresses := presentAddresses(w.cluster, w.defaults)
	if err := w.load(ctx); err != nil {
		w.warnUnchecked(err)
		return false
	}
	return !slices.Equal(c.targets, describeTargets(w.defaults)) || !slices.Equal(formerAddresses, presentAddresses(w.cluster, w.defaults))
}

// describeTargets says where all zones point, in a phrase for each kind of record.
func describeTargets(values *dns.Defaults) []string {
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

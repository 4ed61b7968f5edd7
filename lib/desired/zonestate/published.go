package zonestate

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/sys/lists"
)

// Announce says how a change would move the addresses of the sites and mail. Call it before saving the change, which
// the function change makes in a copy of the cluster. It is silent while nothing has those addresses.
func Announce(ctx context.Context, server *local.Server, change func(*desired.Cluster) error) error {
	c, err := desired.LoadAddresses(ctx, server)
	if err != nil {
		return err
	}
	before := c.Published()
	if err := change(c); err != nil {
		return err
	}
	text, err := Announcement(ctx, server, before, c)
	if text != "" {
		server.Notef("%s", text)
	}
	return err
}

// Announcement returns what Announce says about the present addresses and a future cluster, or "".
func Announcement(ctx context.Context, server *local.Server, before desired.Published, future *desired.Cluster) (string, error) {
	after := future.Published()
	if after.Equal(before) {
		return "", nil
	}
	_, hasZones, err := server.Store.ZonesRevision(ctx)
	if err != nil || !hasZones && !future.Sites && future.Mail.Revision == "" {
		return "", err
	}
	return "this moves " + describeMove(before, after), nil
}

// describeMove returns a phrase such as "the sites from 192.0.2.1 to 192.0.2.80".
func describeMove(before, after desired.Published) string {
	move := func(from, to []netip.Addr) string {
		return fmt.Sprintf("from %s to %s", lists.Join(from, " ", netip.Addr.String), lists.Join(to, " ", netip.Addr.String))
	}
	sites, mail := move(before.Sites, after.Sites), move(before.Mail, after.Mail)
	switch {
	case slices.Equal(before.Mail, after.Mail):
		return "the sites " + sites
	case slices.Equal(before.Sites, after.Sites):
		return "mail " + mail
	case sites == mail:
		return "the sites and mail " + sites
	}
	return "the sites " + sites + ", and mail " + mail
}

// DoubtfulVIPs returns a finding for each virtual IP that decides the address of the sites or mail, although nobody has
// chosen it and it is probably not meant to.
func DoubtfulVIPs(present *desired.Cluster) (found []dns.Finding) {
	c := *present
	c.ReleaseKept()
	for _, vip := range c.Balancing.VIPs {
		uses := c.PublishedFor(vip.Addr)
		edit := "iwx-lb vip edit " + vip.Addr.String() + " --publish "
		finding := dns.Finding{Kind: dns.DoubtfulAddress, Domain: vip.Addr.String()}
		switch {
		case vip.Publish == lb.PublishKept:
			finding.Detail = fmt.Sprintf("virtual IP %s is treated as it was before the upgrade; today's default would move %s",
				vip.Addr, describeMove(c.Published(), c.WithPublish(lb.PublishAuto, vip.Addr).Published()))
			finding.Hint = "to use the default: " + edit + "auto"
		case vip.Publish == lb.PublishAuto && uses != nil && c.IsForOtherServices(vip.Addr):
			finding.Detail = fmt.Sprintf("virtual IP %s is published for %s, but balances only other services",
				vip.Addr, strings.Join(uses, " and "))
			finding.Hint = "to take it out of the zones: " + edit + "off"
		default:
			continue
		}
		if uses != nil {
			finding.Hint += "\nto keep it published: " + edit + "on"
		}
		found = append(found, finding)
	}
	return found
}

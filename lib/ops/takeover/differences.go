package takeover

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/desired"
	"iwx/lib/dns/bind"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/human"
)

// This file finds what the administrator has set up on the manager itself, and would therefore stay behind when the
// role moves. needs.go finds the programs and files that the standby lacks.

// Stationary is the part of Uses that does not move with the manager's role.
type Stationary struct {
	Zones   []string          `json:"zones,omitempty"`  // adopted, so they are in the manager's own configuration of BIND
	Mail    mailserver.Custom `json:"mail,omitzero"`    // if the cluster has mail
	Metrics netip.AddrPort    `json:"metrics,omitzero"` // metrics.listen, if that address stays with the server
}

// findStationary describes the manager s of the cluster c.
func findStationary(ctx context.Context, s *local.Server, c *desired.Cluster) (found Stationary, err error) {
	if c.Mail.Revision != "" {
		found.Mail = *mailserver.ReadCustom(s.Root, true)
	}
	listen, _ := s.MetricsAddresses()
	address := listen.Addr()
	moves := address.IsUnspecified() || address == s.Identity.Manager.Addr() || slices.Contains(c.Balancing.Addrs(), address)
	if !moves {
		found.Metrics = listen
	}
	found.Zones, err = s.Store.AdoptedZones(ctx)
	return found, err
}

// FindDifferences returns how the standby s would behave differently from the manager. Unlike FindLacks, it is cheap enough
// for every run of the mirror.
func FindDifferences(ctx context.Context, s *local.Server, u *Uses) []cluster.Lack {
	stationary := slices.Concat(compareMail(s, &u.Mail), compareMetrics(s, u.Metrics))
	for i := range stationary {
		stationary[i].Minor = true
	}
	stationary = append(compareZones(s, u.Zones), stationary...)
	for i := range stationary {
		stationary[i].Tolerable = true
	}
	return append(compareMariaDB(ctx, s, u), stationary...)
}

func compareZones(s *local.Server, adopted []string) []cluster.Lack {
	if len(adopted) == 0 {
		return nil
	}
	missing := slices.Clone(adopted)
	if server := bind.Find(s.Root, s.Now); server != nil {
		missing = slices.DeleteFunc(missing, func(zone string) bool {
			has, _ := server.ByHand(zone) // The node's profile reports a configuration that cannot be read.
			return has
		})
	}
	if len(missing) == 0 {
		return nil
	}
	return []cluster.Lack{{
		Name:   "adopted zones",
		Detail: "after a takeover, the cluster would stop serving what only the manager's BIND has: " + human.JoinAtMost(missing, 10),
		Hint:   "copy the zone statements and files from the manager's BIND, then: systemctl restart " + bind.Unit,
	}}
}

func compareMail(s *local.Server, manager *mailserver.Custom) (list []cluster.Lack) {
	own := mailserver.ReadCustom(s.Root, false)
	if names := mailserver.Differing(manager.Aliases, own.Aliases); len(names) > 0 {
		list = append(list, cluster.Lack{
			Name:   "mail aliases",
			Detail: "after a takeover, mail for these names in the manager's /etc/aliases would go elsewhere: " + human.JoinAtMost(names, 10),
			Hint:   "copy these lines of /etc/aliases from the manager, then: newaliases",
		})
	}
	if keys := mailserver.Differing(manager.Postfix, own.Postfix); len(keys) > 0 {
		list = append(list, cluster.Lack{
			Name:   "postfix settings",
			Detail: "after a takeover, Postfix would behave differently: " + human.JoinAtMost(keys, 10),
			Hint:   "set these as on the manager, with: postconf NAME=VALUE",
		})
	}
	if manager.OwnBayes && !own.OwnBayes {
		list = append(list, cluster.Lack{
			Name:   "spam training",
			Detail: "after a takeover, the spam filter would start untrained, because you have configured its storage on the manager",
			Hint:   "copy the manager's settings for Redis and the classifier in /etc/rspamd, with a Redis that both can reach",
		})
	}
	return list
}

func compareMetrics(s *local.Server, listen netip.AddrPort) []cluster.Lack {
	if !listen.IsValid() {
		return nil
	}
	moving := netip.AddrPortFrom(s.Identity.Manager.Addr(), listen.Port())
	return []cluster.Lack{{
		Name:   "metrics.listen",
		Detail: fmt.Sprintf("%s does not move with the manager's role, so after a failover Prometheus would get no metrics there", listen),
		Hint:   fmt.Sprintf("have Prometheus scrape %s, and on the manager: iwx-cluster-setup config set metrics.listen=%[1]s", moving),

		OnManager: true,
	}}
}

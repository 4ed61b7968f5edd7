package desired

import (
	"fmt"
	"slices"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/converge/storage"
	"iwx/lib/dns/dnsitem"
	"iwx/lib/lb/relay"
	"iwx/lib/mail/mailitem"
	"iwx/lib/site/siteitem"
)

// Eligibility says whether the profile and the mounts of a server allow it traffic.
type Eligibility struct {
	Unready string // why it may not be added, "" if it may
	Unfit   string // why it may not keep the traffic that it has, "" if it may
}

// Eligible decides whether the profile and the mounts of a server allow it traffic. items is its present profile, and status its
// last report about it, nil before the first one. baseline is nil if the server has replayed the
// baseline; with a Total of 0 the number of entries is unknown. The results are compared item by
// item, so that a change of one does not exclude a server that has applied the others, and kinds that
// clients do not notice are ignored.
//
// A server whose queue is halted stays eligible. lb.Server.Outdated says that it may not have the latest
// sites, and lb.View.Desired then prefers other servers for new connections to them.
func Eligible(items []converge.Item, status *converge.Status, mounts []converge.MountHealth, baseline *cluster.Progress) (e Eligibility) {
	// Without its shared storage, a server has no sites.
	for _, m := range mounts {
		if m.State != converge.MountOK && e.Unfit == "" {
			e.Unfit = fmt.Sprintf("%s is %s", m.Path, m.State)
			if m.Error != "" {
				e.Unfit += ": " + m.Error
			}
		}
	}

	// It has to apply its profile first. What it has to remove does not matter.
	needed := func(i converge.Item) bool { return matters(i.Kind) }
	switch {
	case status == nil:
		e.Unready = "it has not reported its profile yet"
		return e
	case status.Error != "" && slices.ContainsFunc(items, needed):
		e.Unready = "its profile is not applied: " + status.Error
		return e
	}
	for _, r := range status.Unapplied(items, matters) {
		if !r.Removal {
			e.Unready = fmt.Sprintf("its profile is not applied: %s is %s", &r, r.State)
			if r.Error != "" {
				e.Unready = fmt.Sprintf("its profile is not applied: %s: %s", &r, r.Error)
			}
			return e
		}
	}

	// A new server also has to replay the baseline.
	if baseline != nil {
		e.Unready = "it is new and has not replayed the baseline yet"
		if baseline.Total > 0 {
			e.Unready = fmt.Sprintf("it is new and has replayed %d of %d baseline entries", baseline.Done, baseline.Total)
		}
	}
	return e
}

// matters reports whether clients notice that a server has not applied an item of this kind. They
// do not notice copies of backups, and can ask other servers for names. A server that exports a
// share has its files anyway, and a relay that fails keeps only its own services out (lb.Relay). Without mail
// programs or SFTP it still serves sites. A fault in alerts or failover must never cause an outage.
func matters(kind string) bool {
	switch kind {
	case statebackup.CopyKind, dnsitem.Kind, storage.KindExport, siteitem.KindClientAddress, mailitem.Kind, siteitem.KindHostKeys, siteitem.KindPasswords,
		siteitem.KindSelfTest, relay.Kind, firewall.Kind, alert.Kind, standby.Kind, failover.Kind, failover.KindCorosync,
		siteitem.KindHiddenProcesses:
		return false
	}
	return true
}

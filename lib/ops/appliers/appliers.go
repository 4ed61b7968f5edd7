// Package appliers applies a server's profile. It lists the appliers of all subjects, and has those of the cluster
// itself: membership, the network, the shared storage and the standby. Package desired says what a profile contains.
//
// The daemon converges all the time, and iwx-cluster-setup does so to apply a profile now or to remove everything.
package appliers

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/desired"
	"iwx/lib/lb/relay"
	"iwx/lib/local"
	"iwx/lib/ops/caches"
	dnsops "iwx/lib/ops/dns"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/lists"
)

// all returns the appliers for the role of this server. A new subject adds a line here.
func all(s *local.Server, now func() time.Time, turn reload.AskTurn) []desired.Applier {
	return slices.Concat(
		memberAppliers(s, now),
		networkAppliers(s),
		storageAppliers(s, now),
		standbyAppliers(s),
		sitehost.Appliers(s, now, turn),
		caches.Appliers(),
		mailops.Appliers(s, now),
		dnsops.Appliers(s, now),
	)
}

// Converger returns the converger of this server, with an applier for each kind of item in its role. turn may be nil,
// see reload.AskTurn.
func Converger(s *local.Server, now func() time.Time, log *slog.Logger, turn reload.AskTurn) *converge.Converger {
	converger := &converge.Converger{
		Appliers: map[string]converge.Applier{},
		Limits:   map[string]time.Duration{},
		Journal:  s.Store.Profile(),
		Lock: func(ctx context.Context) (unlock func(), err error) {
			f, err := daemon.WaitLock(ctx, s.ProfileLock, desired.LockWait, "applying this server's profile")
			if err != nil {
				return nil, err
			}
			return func() { f.Close() }, nil
		},
		Now: now,
		Log: log,
	}
	for _, applier := range all(s, now, turn) {
		converger.Appliers[applier.Kind] = applier.Applier
		if applier.Limit > 0 {
			converger.Limits[applier.Kind] = applier.Limit
		}
	}
	return converger
}

// TakeBack removes everything that was applied of this server's profile. The error names the items
// that it could not remove; call it again for those. End the daemon first, which would apply
// everything again.
func TakeBack(ctx context.Context, s *local.Server, now func() time.Time) error {
	saved, err := s.Store.Profile().Load(ctx)
	if err != nil || len(saved.Begun) == 0 {
		return err
	}
	status, err := Converger(s, now, slog.New(slog.DiscardHandler), nil).Converge(ctx, converge.Document{}.Revision())
	if err != nil {
		return err
	}
	return desired.Faults(status)
}

// Lasting returns the applied items of the kinds that a node has too, and that serve nothing of the manager's. They stay
// in place while a manager becomes a node, so that only the difference between the two profiles is applied.
func Lasting(ctx context.Context, s *local.Server) ([]converge.Item, error) {
	saved, err := s.Store.Profile().Load(ctx)
	if err != nil {
		return nil, err
	}
	kinds := []string{firewall.Kind, relay.Kind, cluster.KindWeb, siteitem.KindClientAddress, siteitem.KindLocalhost, siteitem.KindPasswords,
		siteitem.KindHiddenProcesses}
	return lists.Filter(saved.Begun, func(item converge.Item) bool { return slices.Contains(kinds, item.Kind) }), nil
}

// Resign is TakeBack for a manager that has been replaced. It removes everything but the items that are Lasting.
func Resign(ctx context.Context, s *local.Server, now func() time.Time) error {
	kept, err := Lasting(ctx, s)
	if err != nil {
		return err
	}
	status, err := Converger(s, now, slog.New(slog.DiscardHandler), nil).Withdraw(ctx, kept)
	if err != nil {
		return err
	}
	return desired.Faults(status)
}

package balancer

import (
	"context"
	"slices"

	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/state"
)

// BanExpiry lifts bans whose time is up.
type BanExpiry struct {
	Server    *local.Server
	Cluster   func() *desired.Cluster // nil while unknown
	Switching func() bool
}

// Lift removes the expired bans, unless the state is currently closed to changes.
func (b *BanExpiry) Lift(ctx context.Context) error {
	now := b.Server.Now()
	expired := func(b state.Ban) bool { return !b.Until.IsZero() && !b.Until.After(now) }
	if c := b.Cluster(); c == nil || b.Switching() || !slices.ContainsFunc(c.Bans, expired) || b.Server.Store.MayAppend(ctx) != nil {
		return nil
	}
	defer b.Server.Poke()
	return b.Server.Store.ExpireBans(ctx, now)
}

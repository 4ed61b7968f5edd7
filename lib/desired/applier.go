package desired

import (
	"context"
	"time"

	"iwx/lib/converge"
)

// Applier applies the items of one kind. Each subject returns its own, and package ops/appliers collects them.
type Applier struct {
	Kind    string
	Applier converge.Applier
	Limit   time.Duration // for one item; 0 is the default of converge.Converger
}

// UnitsLimit is the Limit of appliers that control systemd. It allows an overloaded one a minute for each of several calls.
const UnitsLimit = 5 * time.Minute

// LockWait limits the wait for a lock that an applier may hold. The daemon and a tool may converge at the same time, and
// an overloaded systemd makes that take minutes.
const LockWait = UnitsLimit

// Passive is the applier of items whose spec is a T that the daemon reads itself. It has nothing to apply.
type Passive[T any] struct{}

// Check implements converge.Applier.
func (Passive[T]) Check(_ context.Context, item converge.Item) (string, error) {
	return "", item.Decode(new(T))
}

// Apply implements converge.Applier.
func (Passive[T]) Apply(context.Context, converge.Item) error { return nil }

// Remove implements converge.Applier.
func (Passive[T]) Remove(context.Context, converge.Item) error { return nil }

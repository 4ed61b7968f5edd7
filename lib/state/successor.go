package state

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
)

// Successor returns the manager that has replaced this one, or is about to, nil if there is none.
func (s *Store) Successor(ctx context.Context) (*cluster.Successor, error) {
	return get(ctx, s, (*tx).successor)
}

func (t *tx) successor() (*cluster.Successor, error) {
	f := &cluster.Successor{}
	// Programs of schema 24, which may still run after an upgrade, record a handover only in the reason.
	err := t.row(`SELECT own, epoch, node, at, reason, handed_over OR reason LIKE '% has taken over, by iwx-standby promote' FROM fence`,
		nil, []any{&f.OwnEpoch, &f.Epoch, &f.Node, asTime(&f.At), &f.Reason, &f.HandedOver})
	if errors.Is(err, sql.ErrNoRows) {
		return nil, nil
	}
	return f, err
}

// checkNotReplaced fails if another manager has replaced this one, or is about to: what is changed here would be lost.
func (t *tx) checkNotReplaced() error {
	f, err := t.successor()
	if err != nil {
		return err
	}
	return f.Err(fault.Failed)
}

// EndSwitch forgets the successor of a planned switch that has not taken place. Repeating it is safe.
func (s *Store) EndSwitch(ctx context.Context) error {
	return s.set(ctx, `DELETE FROM fence WHERE epoch = own`)
}

// SaveSuccessor records the proof that another manager has replaced this one. It keeps an earlier
// proof, unless the new one is of a later epoch.
func (s *Store) SaveSuccessor(ctx context.Context, f cluster.Successor) error {
	return s.set(ctx, `REPLACE INTO fence (id, own, epoch, node, at, reason, handed_over)
		SELECT 1, ?1, ?2, ?3, ?4, ?5, ?6 WHERE NOT EXISTS (SELECT 1 FROM fence WHERE epoch >= ?2)`,
		f.OwnEpoch, f.Epoch, f.Node, millis(f.At), f.Reason, f.HandedOver)
}

// Takeover records how far the promotion or restore has come that made this server the manager.
type Takeover struct {
	Phase  string    // a takeover.Phase
	Node   string    // the id that this server had as the standby; "" after a restore
	Backup time.Time // when the backup was made
}

// SetTakeover replaces the record of the takeover.
func (s *Store) SetTakeover(ctx context.Context, t Takeover) error {
	return s.set(ctx, `REPLACE INTO takeover (id, phase, node, backup) VALUES (1, ?, ?, ?)`, t.Phase, t.Node, millis(t.Backup))
}

// Takeover returns the record of the takeover, nil if there is none.
func (s *Store) Takeover(ctx context.Context) (*Takeover, error) {
	return first(getAll(ctx, s, func(t *Takeover) []any { return []any{&t.Phase, &t.Node, asTime(&t.Backup)} }, `SELECT phase, node, backup FROM takeover`))
}

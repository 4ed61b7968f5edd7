package state

import (
	"context"

	"iwx/lib/sys/fault"
)

// Standby is the node that takes over if the manager is lost.
type Standby struct {
	Node      string // id; "": there is none
	Recipient string // the public half of its key; "" until the node has sent it
	Quorum    bool   // iwx holds the quorum IP: since the setup, or since there first was a standby
}

// Standby returns the standby, the zero Standby if there is none.
func (s *Store) Standby(ctx context.Context) (standby Standby, err error) {
	list, err := getAll(ctx, s, func(s *Standby) []any { return []any{&s.Node, &s.Recipient} }, `SELECT node, recipient FROM standby`)
	if len(list) > 0 {
		standby = list[0]
		standby.Quorum = true
	}
	return standby, err
}

// HoldQuorumIP records that iwx, not the system's network configuration, puts the quorum IP on the manager.
func (s *Store) HoldQuorumIP(ctx context.Context) error {
	return s.set(ctx, `INSERT INTO standby (id, node, recipient) VALUES (1, '', '') ON CONFLICT (id) DO NOTHING`)
}

// SetStandby makes a member the standby. It fails if another one is. Repeating it changes nothing.
func (s *Store) SetStandby(ctx context.Context, node string) error {
	return s.update(ctx, func(t *tx) error {
		var other string
		if err := t.row(`SELECT coalesce(max(name), '') FROM node WHERE id <> ? AND id IN (SELECT node FROM standby)`, []any{node}, []any{&other}); err != nil {
			return err
		}
		if other != "" {
			return fault.Hint(fault.New(fault.Failed, "node %s is already the standby, and a cluster can only have one", other), "iwx-node edit %s --no-standby", other)
		}
		return t.exec(setStandby+` WHERE node <> ?1`, node)
	})
}

const setStandby = `INSERT INTO standby (id, node, recipient) VALUES (1, ?1, '') ON CONFLICT (id) DO UPDATE SET node = ?1, recipient = ''`

// EndStandby makes a node an ordinary one.
func (s *Store) EndStandby(ctx context.Context, node string) error {
	return s.set(ctx, endStandby, node)
}

const endStandby = `UPDATE standby SET node = '', recipient = '' WHERE node = ?`

// SetStandbyKey saves the public half of the standby's key.
func (s *Store) SetStandbyKey(ctx context.Context, node, recipient string) error {
	return s.set(ctx, `UPDATE standby SET recipient = ?1 WHERE node = ?2 AND recipient <> ?1`, recipient, node)
}

// ChangesFor returns the recipient to which the key of the recorded changes is encrypted, beside the
// recovery key.
func (s *Store) ChangesFor(ctx context.Context) (recipient string, err error) {
	return getOne[string](ctx, s, `SELECT coalesce((SELECT standby FROM data_key ORDER BY generation DESC LIMIT 1), '')`)
}

package state

import (
	"context"

	"iwx/lib/sys/lists"
)

// TransferKeys returns the keys that sign zone transfers, in base64, by node id; the manager's is at "". For
// each of nodes that has none, and for the manager, it stores a new key from fresh.
func (s *Store) TransferKeys(ctx context.Context, nodes []string, fresh func() string) (map[string]string, error) {
	var keys map[string]string
	var missing []string
	read := func(t *tx) (err error) {
		keys, err = pairs[string, string](t, `SELECT node, secret FROM transfer_key`)
		missing = lists.Filter(append([]string{""}, nodes...), func(node string) bool { return keys[node] == "" })
		return err
	}
	if err := s.view(ctx, read); err != nil || missing == nil {
		return keys, err
	}
	err := s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		if err := read(t); err != nil {
			return err
		}
		for _, node := range missing {
			keys[node] = fresh()
			if err := t.exec(`INSERT INTO transfer_key (node, secret) VALUES (?, ?)`, node, keys[node]); err != nil {
				return err
			}
		}
		return nil
	})
	return keys, err
}

// endTransferKeys ends the keys that a node may know: its own, and the manager's, which nodes
// of the first release were given.
func (t *tx) endTransferKeys(node string) error {
	return t.exec(`DELETE FROM transfer_key WHERE node IN ('', ?)`, node)
}

// AdoptedZones returns, by name, the zones that the administrator keeps in BIND by hand and
// that the nodes serve too.
func (s *Store) AdoptedZones(ctx context.Context) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT zone FROM adopted_zone ORDER BY zone`)
}

// AdoptZone has the nodes serve a zone that is kept by hand. Repeating it changes nothing.
func (s *Store) AdoptZone(ctx context.Context, zone string) error {
	return s.set(ctx, `INSERT INTO adopted_zone (zone) VALUES (?) ON CONFLICT DO NOTHING`, zone)
}

// ReleaseZone undoes AdoptZone, and reports whether there was something to undo.
func (s *Store) ReleaseZone(ctx context.Context, zone string) (released bool, err error) {
	return put(ctx, s, func(t *tx) (bool, error) { return t.changes(`DELETE FROM adopted_zone WHERE zone = ?`, zone) })
}

package state

import (
	"context"
	"maps"
	"time"

	"iwx/lib/cluster"
)

// Terms returns the cluster's managers, oldest first. On a node, there are none.
func (s *Store) Terms(ctx context.Context) (cluster.Terms, error) {
	columns := func(term *cluster.Term) []any { return []any{&term.Epoch, &term.Server} }
	return getAll(ctx, s, columns, `SELECT epoch, server FROM term ORDER BY epoch`)
}

// managerID is SQL for the ID of this server if it is a manager, and otherwise NULL.
const managerID = `(SELECT server FROM term ORDER BY epoch DESC LIMIT 1)`

// notActing is SQL for every row of the table node except that of the acting manager.
const notActing = `(membership <> 'manager' OR id IS NOT ` + managerID + `)`

func (t *tx) managerID() (id string, err error) {
	err = t.row(`SELECT coalesce(`+managerID+`, '')`, nil, []any{&id})
	return id, err
}

// beginFirstTerm gives the server that founds a cluster its ID, which is the cluster's. It does nothing if the cluster
// already has a manager.
func (t *tx) beginFirstTerm(id *cluster.Identity) error {
	founded, err := t.changes(`INSERT INTO term SELECT 1, ? WHERE NOT EXISTS (SELECT 1 FROM term)`, id.ClusterID)
	if err != nil || !founded {
		return err
	}
	return t.addManager(id.ClusterID, id.Name, id.SetupAt)
}

// addManager records a server that holds the manager's role or was replaced in it, unless its ID is known.
func (t *tx) addManager(id, name string, joined time.Time) error {
	return t.exec(`INSERT OR IGNORE INTO node (id, name, membership, address, machine_id, facts, cert_serial, cert_expires, start, joined_at)
		VALUES (?, ?, ?, '', '', '{}', '', 0, 1, ?)`, id, name, string(cluster.Managing), millis(joined))
}

// BeginTerm makes the server with this ID the manager from the current epoch on, and records what it has yet to run.
// Call it on a state that has come from another server, after RaiseEpoch.
func (s *Store) BeginTerm(ctx context.Context, server string, backlog Backlog) error {
	return s.update(ctx, func(t *tx) error {
		if err := t.exec(`INSERT OR REPLACE INTO term SELECT max(epoch), ? FROM epoch`, server); err != nil {
			return err
		}
		return t.setBacklog(backlog)
	})
}

// FinishPromotion stops treating this server as a node. It keeps its ID, history, weights and drains. former is the name
// of the manager that it has replaced. Call it only after Recover, for which this server still counts as a node.
// Repeating it changes nothing.
func (s *Store) FinishPromotion(ctx context.Context, former, by string, at time.Time) error {
	id, err := s.Identity(ctx)
	if err != nil {
		return err
	}
	terms, err := s.Terms(ctx)
	if err != nil {
		return err
	}
	return s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		// Changes that were recovered from a manager of schema 38 or older know nothing of that manager itself.
		if len(terms) > 1 && former != "" {
			if err := t.addManager(terms[len(terms)-2].Server, former, id.SetupAt); err != nil {
				return err
			}
		}
		if err := t.addManager(id.NodeID, id.Name, at); err != nil {
			return err
		}
		return t.endMembership(id.NodeID, string(cluster.Managing), by, millis(at))
	})
}

// Past returns what decides which of the entries from before it last joined a node has to run.
func (s *Store) Past(ctx context.Context, n *cluster.Registration) (*cluster.Past, error) {
	past := &cluster.Past{}
	err := s.view(ctx, func(t *tx) (err error) {
		past.Outrun, past.Superseded, err = t.passedPushes(n.Start)
		return err
	})
	if err != nil {
		return nil, err
	}
	outrunOrders, err := s.outrunUserOrders(ctx, n.Start)
	if err != nil {
		return nil, err
	}
	maps.Copy(past.Outrun, outrunOrders)
	if n.Rejoined == 0 {
		return past, nil
	}
	if past.Terms, err = s.Terms(ctx); err != nil {
		return nil, err
	}
	if past.RanOnManager, err = s.RanOnManager(ctx); err != nil {
		return nil, err
	}
	err = s.view(ctx, func(t *tx) error {
		return t.row(`SELECT resume FROM node WHERE id = ?`, []any{n.ID}, []any{asJSON(&past.Resume)})
	})
	return past, err
}

// RanOnManager returns the numbers of the entries that iwx-queue run has queued.
func (s *Store) RanOnManager(ctx context.Context) (map[uint64]bool, error) {
	return getPairs[uint64, bool](ctx, s, `SELECT seq, true FROM ran_on_manager`)
}

package state

import (
	"context"
	"net/netip"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/host"
)

const nodeColumns = `id, name, membership, address, machine_id, facts, cert_serial, cert_expires, cert_key, rekey, start,
	joined_at, ended_at, ended_by, last_seen, silent_since, refused, status, paused, retry, retry_seq,
	connects, former, heard_since, facts_at, fetched, rejoined`

func (t *tx) nodes(where string, args ...any) ([]cluster.Node, error) {
	return all(t, func(n *cluster.Node) []any {
		return []any{
			&n.ID, &n.Name, &n.Membership, asAddr(&n.Address), &n.MachineID, asJSON(&n.Facts), &n.Certificate.Serial, asTime(&n.Certificate.Expires), &n.Certificate.Key, &n.Rekey, &n.Start,
			asTime(&n.JoinedAt), asTime(&n.EndedAt), &n.EndedBy, asTime(&n.LastSeen), asTime(&n.SilentSince), &n.Refused, asJSON(&n.Status), &n.Paused, &n.Retry, &n.RetrySeq,
			asAddr(&n.SourceAddr), asAddr(&n.FormerAddr), asTime(&n.ReachableSince), asTime(&n.FactsAt), &n.Fetched, &n.Rejoined, &n.Protocol,
		}
	}, `SELECT `+nodeColumns+`, serves_mail FROM node `+where, args...)
}

// belongs is SQL for cluster.Membership.InCluster.
const belongs = `membership IN ('member', 'leaving')`

// Members returns the nodes that belong to the cluster, by name, with those that
// are leaving.
func (s *Store) Members(ctx context.Context) ([]cluster.Node, error) {
	return get(ctx, s, func(t *tx) ([]cluster.Node, error) { return t.nodes(`WHERE ` + belongs + ` ORDER BY name`) })
}

// Nodes returns the present and the former nodes, members first, by name. It leaves out the manager, and one that was
// replaced and has not rejoined.
func (s *Store) Nodes(ctx context.Context) ([]cluster.Node, error) {
	return get(ctx, s, func(t *tx) ([]cluster.Node, error) {
		return t.nodes(`WHERE membership <> 'manager' ORDER BY NOT ` + belongs + `, name, joined_at DESC`)
	})
}

// Managers returns the manager, and those that were replaced and have not rejoined, as Statuses does for nodes.
func (s *Store) Managers(ctx context.Context) ([]cluster.Node, error) {
	return s.statuses(ctx, `membership = 'manager'`)
}

// Servers returns every server that the cluster has ever had, by name.
func (s *Store) Servers(ctx context.Context) ([]cluster.Node, error) {
	return get(ctx, s, func(t *tx) ([]cluster.Node, error) { return t.nodes(`ORDER BY name, joined_at DESC`) })
}

// Registrations returns what the daemon needs to know of every node there ever was,
// without statuses and facts: it asks often.
func (s *Store) Registrations(ctx context.Context) ([]cluster.Registration, error) {
	return getAll(ctx, s, func(n *cluster.Registration) []any {
		return []any{
			&n.ID, &n.Name, &n.Membership, asAddr(&n.Address), &n.Start, &n.Rejoined, asTime(&n.EndedAt), &n.EndedBy, asTime(&n.LastSeen),
			&n.Orders.Paused, &n.Orders.Retry, &n.Orders.RetrySeq, &n.Orders.StopSeq, &n.Orders.StopBy,
			asJSON(&n.Tail), asAddr(&n.SourceAddr), asAddr(&n.FormerAddr), &n.MaybeLostFrom, asJSON(&n.WentBack),
			&n.Certificate.Serial, asTime(&n.Certificate.Expires), &n.Certificate.Key, &n.FormerSerial, asTime(&n.LastExpiry), &n.Orders.Rekey, &n.Protocol, asJSON(&n.Network),
		}
	}, `SELECT id, name, membership, address, start, rejoined, ended_at, ended_by, last_seen, paused, retry, retry_seq, stop_seq, stop_by, tail, connects, former, awaited, went_back, cert_serial, cert_expires, cert_key, former_serial, last_expiry, rekey, serves_mail,
		CASE WHEN json_valid(facts) THEN coalesce(facts ->> 'network', '') ELSE '' END FROM node WHERE `+notActing)
}

// saveProtocol records a node's protocol, and reports whether that has changed. Its column is serves_mail, in which
// releases before 0.2.3587 have stored a number up to 4.
func (t *tx) saveProtocol(id string, protocol int) (changed bool, err error) {
	return t.changes(`UPDATE node SET serves_mail = ?1 WHERE id = ?2 AND serves_mail <> ?1`, protocol, id)
}

// recordContact is SQL that records a contact with a node at ?1. Columns on the right
// have their values from before.
const recordContact = `last_seen = ?1, silent_since = 0, heard_since = CASE WHEN silent_since <> 0 OR heard_since = 0 THEN ?1 ELSE heard_since END`

// SaveContact records a contact with a node, and the address that it connects
// from.
func (s *Store) SaveContact(ctx context.Context, id string, seen time.Time, from netip.Addr) error {
	return s.set(ctx, `UPDATE node SET `+recordContact+`, connects = ?2 WHERE id = ?3`, millis(seen), addr(from), id)
}

// SaveFetched records, by node id, the last record that nodes have received. It
// never lowers what is recorded; SaveSyncState does, when a node went back.
func (s *Store) SaveFetched(ctx context.Context, fetched map[string]uint64) error {
	return s.set(ctx, `UPDATE node SET fetched = max(fetched, received.value) FROM json_each(?) received WHERE node.id = received.key`, jsonText{fetched})
}

// SaveFacts records the facts that a node reports. Its machine-id, which is its
// identity in the cluster, and its users, from which sites are planned, stay as
// they were when it joined.
func (s *Store) SaveFacts(ctx context.Context, id string, at time.Time, facts host.Facts) error {
	return s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		nodes, err := t.nodes(`WHERE id = ?`, id)
		if err != nil || len(nodes) == 0 {
			return err
		}
		joined := &nodes[0].Facts
		facts.MachineID, facts.Users, facts.Services = joined.MachineID, joined.Users, joined.Services
		return t.exec(`UPDATE node SET facts = ?, facts_at = ? WHERE id = ?`, jsonText{facts}, millis(at), id)
	})
}

// SetAddress gives a member another address. The shares stay exported to the former one until
// ForgetFormer. Repeating it changes nothing.
func (s *Store) SetAddress(ctx context.Context, id string, to, former netip.Addr) error {
	return s.set(ctx, `UPDATE node SET address = ?1, former = ?2 WHERE id = ?3 AND address <> ?1 AND membership = 'member'`, addr(to), addr(former), id)
}

// ForgetFormer forgets the former address of a node, unless it has changed
// meanwhile.
func (s *Store) ForgetFormer(ctx context.Context, id string, former netip.Addr) error {
	return s.note(ctx, `UPDATE node SET former = '' WHERE id = ? AND former = ?`, id, addr(former))
}

func (t *tx) saveStatus(id string, seen time.Time, status cluster.Status) error {
	return t.exec(`UPDATE node SET `+recordContact+`, status = ?2 WHERE id = ?3`, millis(seen), jsonText{status}, id)
}

// SaveSilence records that the nodes have been silent since the times given. Nodes
// that are known to be silent already keep the earlier time.
func (s *Store) SaveSilence(ctx context.Context, since map[string]time.Time) error {
	return s.update(ctx, func(t *tx) error {
		for id, at := range since {
			if err := t.exec(`UPDATE node SET silent_since = ?1 WHERE id = ?2 AND silent_since = 0`, millis(at), id); err != nil {
				return err
			}
		}
		return nil
	})
}

// SaveRefused records that another server was refused the node's place; ""
// forgets it.
func (s *Store) SaveRefused(ctx context.Context, id, text string) error {
	return s.set(ctx, `UPDATE node SET refused = ? WHERE id = ?`, text, id)
}

// SaveCertificate records a certificate that was signed for a node. The one with the former
// serial stays valid until UseCertificate; if it is no longer valid, nothing is saved.
func (s *Store) SaveCertificate(ctx context.Context, id string, c cluster.Certificate, formerSerial string) (saved bool, err error) {
	return put(ctx, s, func(t *tx) (bool, error) {
		t.allowWhileBlocked() // nodes that could not renew would drop out before they have sent their entries
		return t.changes(`UPDATE node SET cert_serial = ?1, cert_expires = ?2, cert_key = ?3, former_serial = ?4, last_expiry = max(last_expiry, ?2)
			WHERE id = ?5 AND ?4 IN (cert_serial, former_serial)`, c.Serial, millis(c.Expires), c.Key, formerSerial, id)
	})
}

// UseCertificate records that a node uses a certificate: its last one, or a newer one than all that are known
// here. All others become invalid. If it has a new key, the order to replace the old key ends, and the node's
// keys for zone transfers are deleted. It does nothing if another certificate was signed meanwhile.
func (s *Store) UseCertificate(ctx context.Context, id string, c cluster.Certificate) error {
	return s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		var rekeyed bool // the column rekey has the key that is to be replaced, '' without such an order
		if err := t.row(`SELECT rekey NOT IN ('', ?) FROM node WHERE id = ?`, []any{c.Key, id}, []any{&rekeyed}); err != nil {
			return err
		}
		used, err := t.changes(`UPDATE node SET cert_serial = ?1, cert_expires = ?2, cert_key = ?3, former_serial = '', last_expiry = max(last_expiry, ?2),
			rekey = CASE WHEN rekey = ?3 THEN rekey ELSE '' END WHERE id = ?4 AND (cert_serial = ?1 OR last_expiry < ?2)`,
			c.Serial, millis(c.Expires), c.Key, id)
		if err != nil || !used || !rekeyed {
			return err
		}
		return t.endTransferKeys(id)
	})
}

// Rekey orders a node to take a new key. Repeating it
// changes nothing until that is done.
func (s *Store) Rekey(ctx context.Context, id string) error {
	return s.set(ctx, `UPDATE node SET rekey = cert_key WHERE id = ? AND rekey = ''`, id)
}

func (s *Store) set(ctx context.Context, query string, args ...any) error {
	return s.update(ctx, func(t *tx) error {
		return t.exec(query, args...)
	})
}

// note is set for what must be saved also while MayAppend fails, such as what nodes report.
func (s *Store) note(ctx context.Context, query string, args ...any) error {
	return s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		return t.exec(query, args...)
	})
}

// StartLeaving orders a member to leave. It ignores nodes that are leaving, or have left.
func (s *Store) StartLeaving(ctx context.Context, id, by string, at time.Time) error {
	// A lost node is deleted so that others can be changed again.
	return s.note(ctx, startLeaving, by, millis(at), id)
}

const startLeaving = `UPDATE node SET membership = 'leaving', ended_by = ?, ended_at = ? WHERE id = ? AND membership = 'member'`

// EndMembership ends the membership of a node that has left or was deleted. It ignores former
// nodes. It erases sensitive entries that waited for this node alone, ends the node's drains,
// and keeps its attempts without their outputs.
func (s *Store) EndMembership(ctx context.Context, id string, how cluster.Membership, by string, at time.Time) error {
	var erased int64
	err := s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		err := t.endMembership(id, string(how), by, millis(at))
		if err == nil {
			erased, err = t.eraseSettled()
		}
		return err
	})
	if err == nil {
		err = s.dropOutputs(ctx, id)
	}
	if err == nil && erased > 0 {
		err = s.truncateWAL(ctx)
	}
	return err
}

// endMembership sets a node's membership to how, and removes its turns, its role as the standby and its keys
// for zone transfers. Unless it becomes the manager, its drains end too. at is in unix milliseconds.
func (t *tx) endMembership(id, how, by string, at int64) error {
	err := t.exec(`UPDATE node SET membership = ?, ended_by = ?, ended_at = ? WHERE id = ? AND `+belongs, how, by, at, id)
	if err != nil {
		return err
	}
	err = t.execAll([]string{
		`DELETE FROM drain WHERE server IN (SELECT id FROM node WHERE id = ? AND membership <> 'manager')`,
		`DELETE FROM turn WHERE node = ?`,
		endStandby,
		`UPDATE former_manager SET listed = 0 WHERE listed AND name IN (SELECT name FROM node WHERE id = ?)`,
	}, id)
	if err != nil {
		return err
	}
	return t.endTransferKeys(id)
}

// Pause pauses the queues of nodes, or resumes them.
func (s *Store) Pause(ctx context.Context, ids []string, paused bool) error {
	return s.set(ctx, `UPDATE node SET paused = ? WHERE id IN (SELECT value FROM json_each(?))`, paused, jsonText{ids})
}

// Stop orders nodes, by id, to end an entry that runs, and not to try it again until Retry.
func (s *Store) Stop(ctx context.Context, ids []string, seq uint64, by string) error {
	return s.set(ctx, `UPDATE node SET stop_seq = ?, stop_by = ? WHERE id IN (SELECT value FROM json_each(?))`, seq, by, jsonText{ids})
}

// Retry orders nodes to retry at once the entries at which they halt, also stopped ones. halted has the numbers
// of the entries by node id. The number of an order begins at the time of day, so that the
// orders of a restored manager are new to the nodes.
func (s *Store) Retry(ctx context.Context, halted map[string]uint64, now time.Time) error {
	return s.set(ctx, `UPDATE node SET retry = max(retry + 1, ?), retry_seq = halted.value, stop_seq = 0, stop_by = '' FROM json_each(?) halted WHERE node.id = halted.key`, millis(now), jsonText{halted})
}

package state

import (
	"context"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
)

// AddToken stores an invitation. It revokes an open one for the same name: of two tokens in
// two mails, the later is meant.
func (s *Store) AddToken(ctx context.Context, k *cluster.Token) error {
	return s.update(ctx, func(t *tx) error {
		err := t.exec(`UPDATE token SET revoked_at = ? WHERE name = ? AND used_at = 0 AND revoked_at = 0`, millis(k.CreatedAt), k.Name)
		if err != nil {
			return err
		}
		return t.exec(`INSERT INTO token (id, name, hash, address, start_from, rejoin, standby, created_at, expires_at) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)`,
			k.ID, k.Name, k.Hash, addr(k.Address), string(k.From), k.Rejoin, k.Standby, millis(k.CreatedAt), millis(k.ExpiresAt))
	})
}

// Tokens returns every invitation, the newest first.
func (s *Store) Tokens(ctx context.Context) ([]cluster.Token, error) {
	return get(ctx, s, func(t *tx) ([]cluster.Token, error) { return t.tokens(`ORDER BY created_at DESC, id`) })
}

// Token returns the token of that id; nil if there is none.
func (s *Store) Token(ctx context.Context, id string) (*cluster.Token, error) {
	return first(get(ctx, s, func(t *tx) ([]cluster.Token, error) { return t.tokens(`WHERE id = ?`, id) }))
}

func (t *tx) tokens(where string, args ...any) ([]cluster.Token, error) {
	return all(t, func(k *cluster.Token) []any {
		return []any{
			&k.ID, &k.Name, &k.Hash, asAddr(&k.Address), &k.From, &k.Rejoin, &k.Standby, asTime(&k.CreatedAt), asTime(&k.ExpiresAt), asTime(&k.RevokedAt), asTime(&k.UsedAt),
			&k.UsedBy, &k.KeyHash, &k.NodeID, &k.Answer,
		}
	}, `SELECT id, name, hash, address, start_from, rejoin, standby, created_at, expires_at, revoked_at, used_at, used_by, key_hash, node, answer FROM token `+where, args...)
}

// RevokeToken revokes an open token. It ignores a revoked token, and fails for a used
// one.
func (s *Store) RevokeToken(ctx context.Context, id string, at time.Time) error {
	return s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked() // iwx-node delete revokes that of a lost node, see StartLeaving
		found, err := first(t.tokens(`WHERE id = ?`, id))
		switch {
		case err != nil:
			return err
		case found == nil:
			return fault.Hint(fault.New(fault.Failed, "no such token %q", id), "iwx-node token list")
		case !found.UsedAt.IsZero():
			return fault.Hint(fault.New(fault.Failed, "token %s has already been used: %s joined with it", id, found.Name), "iwx-node delete %s", found.Name)
		}
		return t.exec(`UPDATE token SET revoked_at = ? WHERE id = ? AND revoked_at = 0`, millis(at), id)
	})
}

// Admit passes a token and all nodes to decide, and stores the node that it returns and the used token, in
// one transaction. The token is nil if there is none of that id. Other writers wait while decide runs, so it
// must not block.
func (s *Store) Admit(ctx context.Context, tokenID string, decide cluster.Decide) error {
	return s.update(ctx, func(t *tx) error {
		token, err := first(t.tokens(`WHERE id = ?`, tokenID))
		if err != nil {
			return err
		}
		nodes, err := t.nodes(`WHERE ` + notActing)
		if err != nil {
			return err
		}
		head, err := t.head()
		if err != nil {
			return err
		}
		admitted, err := decide(token, nodes, head.Seq)
		if err != nil || admitted == nil {
			return err
		}
		if err := t.admit(admitted, token); err != nil {
			return err
		}
		if err := t.greet(admitted, head.Seq, token.UsedAt); err != nil {
			return err
		}
		return t.exec(`UPDATE token SET used_at = ?, used_by = ?, key_hash = ?, node = ?, answer = ? WHERE id = ?`,
			millis(token.UsedAt), token.UsedBy, token.KeyHash, token.NodeID, token.Answer, token.ID)
	})
}

// admit stores a server that has joined with a token.
func (t *tx) admit(admitted *cluster.Admitted, token *cluster.Token) error {
	id := admitted.ID
	if err := t.saveNode(&admitted.Node); err != nil {
		return err
	}
	if err := t.endTransferKeys(id); err != nil {
		return err
	}
	// Only the certificate that was signed now is valid.
	err := t.exec(`UPDATE node SET former_serial = '', last_expiry = max(last_expiry, cert_expires), resume = ? WHERE id = ?`,
		jsonText{admitted.Resume}, id)
	if err != nil {
		return err
	}
	if _, err := t.saveProtocol(id, admitted.Protocol); err != nil {
		return err
	}
	if token.Standby {
		if err := t.exec(setStandby+` WHERE node = ''`, id); err != nil { // unless another one is by now
			return err
		}
	}
	if admitted.Reinstalled {
		return t.forgetProgress(id)
	}
	// What was stopped on the former server has to run on the new one.
	if token.From == cluster.FromMember {
		return t.exec(`UPDATE node SET stop_seq = 0, stop_by = '' WHERE id = ?`, id)
	}
	return nil
}

// forgetProgress drops what was only true of a server's former installation, and keeps what the administrator has
// chosen for the server, such as weights and drains.
func (t *tx) forgetProgress(id string) error {
	return t.execAll([]string{
		`UPDATE node SET stop_seq = 0, stop_by = '', awaited = 0, tail = '{}', went_back = '' WHERE id = ?`,
		`UPDATE standby SET recipient = '' WHERE node = ?`,
		`DELETE FROM tail WHERE node = ?`,
		`DELETE FROM turn WHERE node = ?`,
		`DELETE FROM void WHERE node = ?`,
	}, id)
}

// saveNode stores a node. What is not in nodeColumns stays if the node is known: the
// records that it sent of a log which this manager lost, for example.
func (t *tx) saveNode(n *cluster.Node) error {
	var set []string
	for column := range strings.SplitSeq(nodeColumns, ",") {
		column = strings.TrimSpace(column)
		set = append(set, column+" = excluded."+column)
	}
	return t.exec(`INSERT INTO node (`+nodeColumns+`) VALUES (?`+strings.Repeat(`, ?`, len(set)-1)+`)
		ON CONFLICT (id) DO UPDATE SET `+strings.Join(set, `, `),
		n.ID, n.Name, string(n.Membership), addr(n.Address), n.MachineID, jsonText{n.Facts}, n.Certificate.Serial, millis(n.Certificate.Expires), n.Certificate.Key, n.Rekey, n.Start,
		millis(n.JoinedAt), millis(n.EndedAt), n.EndedBy, millis(n.LastSeen), millis(n.SilentSince), n.Refused, jsonText{n.Status},
		n.Paused, n.Retry, n.RetrySeq,
		addr(n.SourceAddr), addr(n.FormerAddr), millis(n.ReachableSince), millis(n.FactsAt), n.Fetched, n.Rejoined)
}

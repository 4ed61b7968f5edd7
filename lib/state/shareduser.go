package state

import (
	"cmp"
	"context"
	"errors"
	"math"

	"iwx/lib/queue"
	"iwx/lib/shareduser"
)

// Every server derives the table shared_user from the entries in its own log: the manager from all of them, and a node
// from those that it has reached.

// isUserOrder is SQL for an entry that changes shared users. It is the expression of the index log_users.
const isUserOrder = `substr(body, 1, 25) = x'0101086977782d6e6f64650105757365727301056170706c79' AND ` + forBaseline

// WholeLog is a number beyond the end of every log.
const WholeLog = math.MaxInt64

// SharesUsers reports whether the users on the shares follow the manager.
func (s *Store) SharesUsers(ctx context.Context) (bool, error) {
	return getOne[bool](ctx, s, `SELECT EXISTS (SELECT 1 FROM user_sharing)`)
}

// SetSharesUsers turns that on or off.
func (s *Store) SetSharesUsers(ctx context.Context, isOn bool) error {
	if isOn {
		return s.set(ctx, `INSERT OR IGNORE INTO user_sharing VALUES (1)`)
	}
	return s.set(ctx, `DELETE FROM user_sharing`)
}

// LastUserOrder returns the number of the last entry that changes shared users, or 0.
func (s *Store) LastUserOrder(ctx context.Context) (uint64, error) {
	return getOne[uint64](ctx, s, `SELECT coalesce(max(seq), 0) FROM log INDEXED BY log_users WHERE `+isUserOrder)
}

// outrunUserOrders returns the orders before entry number start that the next command of the baseline, another order,
// carries out too.
func (s *Store) outrunUserOrders(ctx context.Context, start uint64) (map[uint64]bool, error) {
	return getPairs[uint64, bool](ctx, s, `SELECT seq, true FROM (
			SELECT seq, is_order, lead(is_order AND NOT is_void) OVER (ORDER BY seq) AS is_outrun FROM (
				SELECT seq, `+isUserOrder+` AS is_order, EXISTS (SELECT 1 FROM void WHERE void.seq = log.seq) AS is_void
				FROM log WHERE `+forBaseline+` AND seq < ? AND body IS NOT NULL))
		WHERE is_order AND is_outrun`, start)
}

// FoldUserOrders brings the table shared_user up to the entry through, and reports whether there were new orders.
func (s *Store) FoldUserOrders(ctx context.Context, through uint64) (bool, error) {
	// Mostly there are none, and others need not wait for a write.
	due, err := get(ctx, s, func(t *tx) ([]uint64, error) { return t.dueUserOrders(through) })
	if err != nil || len(due) == 0 {
		return false, err
	}
	return true, s.update(ctx, func(t *tx) error {
		due, err := t.dueUserOrders(through)
		if err != nil {
			return err
		}
		latest := map[string]shareduser.Row{}
		for i, seq := range due {
			if err := t.foldUserOrder(seq, latest, i == len(due)-1); err != nil {
				return err
			}
		}
		return nil
	})
}

// dueUserOrders returns the orders that the table lacks. If a node's last order was discarded, its users stay as they
// are, and it continues with the next epoch.
func (t *tx) dueUserOrders(through uint64) ([]uint64, error) {
	var epoch, seq uint64
	var isInLog bool
	err := t.row(`SELECT coalesce(max(epoch), 0), coalesce(max(seq), 0),
		EXISTS (SELECT 1 FROM user_progress JOIN log USING (epoch, seq)) FROM user_progress`, nil, []any{&epoch, &seq, &isInLog})
	if err != nil {
		return nil, err
	}
	const query = `SELECT seq FROM log INDEXED BY log_users WHERE ` + isUserOrder + ` AND seq > ? AND seq <= ? AND epoch > ? ORDER BY seq`
	if isInLog {
		return all(t, column[uint64], query, seq, through, 0)
	}
	return all(t, column[uint64], query, 0, through, epoch)
}

// foldUserOrder adds the records of an order to latest. It stores those only after the last order, or if this one needs the
// table, so that a user who has changed many times is written once.
func (t *tx) foldUserOrder(seq uint64, latest map[string]shareduser.Row, isLast bool) error {
	records, err := t.records(`SELECT `+recordColumns+` FROM log WHERE seq = ?`, []any{seq})
	if err != nil {
		return err
	}
	order := cmp.Or(shareduser.OrderOf(&records[0]), &shareduser.Order{})
	for _, record := range order.Records {
		latest[record.Key()] = shareduser.Row{Record: record, Seq: seq}
	}
	if !isLast && order.All == nil {
		return nil
	}
	err = t.exec(`INSERT INTO user_progress (id, epoch, seq) VALUES (1, ?1, ?2) ON CONFLICT DO UPDATE SET epoch = ?1, seq = ?2`,
		records[0].Epoch, seq)
	if err != nil {
		return err
	}
	for key, row := range latest {
		err := t.exec(`INSERT INTO shared_user (key, record, seq, pending) VALUES (?1, ?2, ?3, true)
			ON CONFLICT DO UPDATE SET record = ?2, seq = ?3, pending = true`, key, jsonText{row.Record}, row.Seq)
		if err != nil {
			return err
		}
	}
	clear(latest)
	if order.All == nil {
		return nil
	}
	return t.exec(`UPDATE shared_user SET record = json_set(record, '$.deleted', json('true')), pending = true
		WHERE record ->> 'deleted' IS NULL AND key NOT IN (SELECT value FROM json_each(?))`, jsonText{order.All})
}

func (s *Store) sharedUsersWhere(ctx context.Context, condition string, args ...any) ([]shareduser.Row, error) {
	columns := func(r *shareduser.Row) []any {
		return []any{asJSON(&r.Record), &r.Seq, &r.Installed, &r.Created, &r.Problem}
	}
	query := `SELECT record, seq, installed, created, problem FROM shared_user WHERE ` + condition + ` ORDER BY key`
	return getAll(ctx, s, columns, query, args...)
}

// SharedUsers returns all users and groups, including the deleted ones.
func (s *Store) SharedUsers(ctx context.Context) ([]shareduser.Row, error) {
	return s.sharedUsersWhere(ctx, `TRUE`)
}

// OpenSharedUsers returns those that this node has yet to apply, or could not apply.
func (s *Store) OpenSharedUsers(ctx context.Context) ([]shareduser.Row, error) {
	return s.sharedUsersWhere(ctx, `(pending OR problem <> '')`)
}

// SharedUser returns the user or group with a key, or nil.
func (s *Store) SharedUser(ctx context.Context, key string) (*shareduser.Row, error) {
	return first(s.sharedUsersWhere(ctx, `key = ?`, key))
}

// FollowingUsers returns the names of the users that follow the manager on this node.
func (s *Store) FollowingUsers(ctx context.Context) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT substr(key, length('user ') + 1) FROM shared_user INDEXED BY shared_user_installed
		WHERE installed <> 0 AND record ->> 'deleted' IS NULL AND key > 'user' ORDER BY key`)
}

// SharedUsersPlanned records which accounts this node is about to create, and the review that it needs if it is killed
// meanwhile. The rows stay open.
func (s *Store) SharedUsersPlanned(ctx context.Context, rows []shareduser.Row, review UserReview) error {
	return s.update(ctx, func(t *tx) error {
		for _, row := range rows {
			err := t.exec(`UPDATE shared_user SET pending = true, installed = iif(installed = 0, ?, installed), created = created OR ?
				WHERE key = ?`, row.Installed, row.Created, row.Key())
			if err != nil {
				return err
			}
		}
		return t.setUserReview(review)
	})
}

// SharedUsersApplied records what has become of some rows on this node.
func (s *Store) SharedUsersApplied(ctx context.Context, rows []shareduser.Row, review UserReview) error {
	return s.update(ctx, func(t *tx) error {
		for _, row := range rows {
			err := t.exec(`UPDATE shared_user SET pending = seq <> ?, installed = ?, created = ?, problem = ? WHERE key = ?`,
				row.Seq, row.Installed, row.Created, row.Problem, row.Key())
			if err != nil {
				return err
			}
		}
		return t.setUserReview(review)
	})
}

// UserReview is the result of comparing this server's accounts with the table shared_user.
type UserReview struct {
	Stamp string `json:"stamp"` // of the files; see shareduser.Stamp

	Vacated []uint32 `json:"vacated,omitempty"` // on a node; see shareduser.Writer

	// These are the manager's.
	Epoch       uint64            `json:"epoch,omitempty"`
	Scope       *shareduser.Scope `json:"scope,omitempty"`
	Held        []string          `json:"held,omitempty"`        // the keys of the records that may be out of date here
	Unconfirmed []string          `json:"unconfirmed,omitempty"` // those of them that the administrator has to decide
	Damage      []string          `json:"damage,omitempty"`      // why the lines of some users cannot be read
	Discarded   bool              `json:"discarded,omitempty"`   // the nodes may have run orders that the log lacks
	Discards    int               `json:"discards,omitempty"`    // how often entries were discarded
}

// errStaleReview is the error for a review that began before entries were discarded.
var errStaleReview = errors.New("entries were discarded while the users were being compared")

// UserReview returns the last review.
func (s *Store) UserReview(ctx context.Context) (review UserReview, err error) {
	err = s.getRow(ctx, `SELECT coalesce(max(review), '{}') FROM user_progress`, asJSON(&review))
	return review, err
}

// SetUserReview stores a review.
func (s *Store) SetUserReview(ctx context.Context, review UserReview) error {
	return s.update(ctx, func(t *tx) error { return t.setUserReview(review) })
}

func (t *tx) setUserReview(review UserReview) error {
	var discards int
	if err := t.row(`SELECT coalesce(max(review ->> 'discards'), 0) FROM user_progress`, nil, []any{&discards}); err != nil {
		return err
	}
	if discards != review.Discards {
		return errStaleReview
	}
	return t.exec(`INSERT INTO user_progress (id, review) VALUES (1, ?1) ON CONFLICT DO UPDATE SET review = ?1`, jsonText{review})
}

// doubtSharedUsers notes that the manager has given up entries, any of which may have changed any user.
func (t *tx) doubtSharedUsers() error {
	return t.exec(`UPDATE user_progress SET review = json_set(review, '$.discarded', json('true'), '$.stamp', '',
			'$.discards', coalesce(review ->> 'discards', 0) + 1)
		WHERE EXISTS (SELECT 1 FROM log INDEXED BY log_users WHERE ` + isUserOrder + `)`)
}

// AppendUserOrders appends the entries of orders, and stores the review that has led to them.
func (s *Store) AppendUserOrders(ctx context.Context, drafts []Draft, review UserReview) (queue.OpID, error) {
	return put(ctx, s, func(t *tx) (queue.OpID, error) {
		if err := t.setUserReview(review); err != nil {
			return queue.OpID{}, err
		}
		return t.appendNew(drafts)
	})
}

// SiteUserNames returns the names of the users of sites.
func (s *Store) SiteUserNames(ctx context.Context) (map[string]bool, error) {
	return getPairs[string, bool](ctx, s, `SELECT DISTINCT user, true FROM site`)
}

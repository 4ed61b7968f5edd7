package state

import (
	"context"
	"time"

	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// Held is a command of iwx-queue run that has no number yet: it is running on
// the manager, or its run was cut short.
type Held struct {
	ID      int64
	Targets queue.Targets
	Body    []byte
	PID     int    // of the iwx-queue that runs it
	Boot    string // boot id under which it ran, and what else tells its process apart
	At      time.Time

	ChildPID int    // of the command, while it runs
	Child    string // as Boot, for the command
}

// Hold records a command that is about to run here.
func (s *Store) Hold(ctx context.Context, h Held) (id int64, err error) {
	err = s.update(ctx, func(t *tx) error {
		return t.row(`INSERT INTO held (targets, body, pid, boot, at) VALUES (?, ?, ?, ?, ?) RETURNING id`,
			[]any{h.Targets.Encode(), h.Body, h.PID, h.Boot, millis(h.At)}, []any{&id})
	})
	return id, err
}

// Started records the process of a held command that runs. It ignores an entry
// that is no longer held.
func (s *Store) Started(ctx context.Context, id int64, pid int, child string) error {
	return s.set(ctx, `UPDATE held SET child_pid = ?, child = ? WHERE id = ?`, pid, child, id)
}

// HeldCommands returns the held commands, the oldest first.
func (s *Store) HeldCommands(ctx context.Context) ([]Held, error) {
	return get(ctx, s, func(t *tx) ([]Held, error) { return t.helds(`ORDER BY id`) })
}

func (t *tx) helds(where string, args ...any) ([]Held, error) {
	return all(t, func(h *Held) []any {
		return []any{&h.ID, asTargets(&h.Targets), &h.Body, &h.PID, &h.Boot, asTime(&h.At), &h.ChildPID, &h.Child}
	}, `SELECT id, targets, body, pid, boot, at, child_pid, child FROM held `+where, args...)
}

// Release moves a held command into the log, and returns its number: from now on the nodes replay it. ran is its attempt
// on the manager, for the history, or nil if the outcome there is unknown.
func (s *Store) Release(ctx context.Context, id int64, sensitive bool, ran *Attempt) (op queue.OpID, err error) {
	return put(ctx, s, func(t *tx) (queue.OpID, error) {
		h, err := t.takeHeld(id)
		if err != nil {
			return queue.OpID{}, err
		}
		op, err := t.appendNew([]Draft{{Kind: queue.KindCommand, Targets: h.Targets, Body: h.Body, Sensitive: sensitive}})
		if err != nil {
			return op, err
		}
		if ran != nil {
			attempt := ran.Attempt
			attempt.Epoch, attempt.Seq = op.Epoch, op.Seq
			if _, err := t.saveReported(ran.Node, &attempt); err != nil {
				return op, err
			}
		}
		return op, t.exec(`INSERT OR IGNORE INTO ran_on_manager VALUES (?)`, op.Seq)
	})
}

// Cancel forgets a held command.
func (s *Store) Cancel(ctx context.Context, id int64) error {
	return s.update(ctx, func(t *tx) error {
		_, err := t.takeHeld(id)
		return err
	})
}

// takeHeld deletes a held command, and returns it.
func (t *tx) takeHeld(id int64) (*Held, error) {
	list, err := t.helds(`WHERE id = ?`, id)
	if err != nil {
		return nil, err
	}
	if len(list) == 0 {
		return nil, fault.Hint(fault.New(fault.Failed, "there is no held command h%d", id), "iwx-queue list")
	}
	err = t.exec(`DELETE FROM held WHERE id = ?`, id)
	return &list[0], err
}

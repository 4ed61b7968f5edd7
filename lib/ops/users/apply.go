package users

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/shareduser"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// Apply carries out the orders up to the entry op on this node. Repeating it is safe. An account that conflicts with
// one of the node's own is no error, but a condition.
func Apply(ctx context.Context, server *local.Server, op queue.OpID) error {
	if canWait, err := canWaitForNext(ctx, server, op.Seq); err != nil || canWait {
		return err
	}
	// A halt would outlast the session of an editor by minutes, so wait for its end.
	for {
		err := converge(ctx, server, op.Seq)
		if !errors.Is(err, shareduser.ErrLocked) || ctx.Err() != nil {
			return err
		}
	}
}

// canWaitForNext reports whether another order is next, and can do the work of this one too. A deletion cannot wait: a new
// user with the same name would be taken for the former one.
func canWaitForNext(ctx context.Context, server *local.Server, seq uint64) (bool, error) {
	hasNext := false
	err := server.Store.Journal(server.Identity).Later(ctx, seq, func(next *queue.Command) bool {
		hasNext = shareduser.IsOrder(next)
		return false
	})
	if err != nil || !hasNext {
		return false, err
	}
	record, err := server.Store.Record(ctx, seq)
	if err != nil {
		return false, err
	}
	order := shareduser.OrderOf(record)
	return order == nil || !order.Deletes(), nil
}

// converge applies the orders up to an entry. If something else has changed the accounts, it checks all of them.
func converge(ctx context.Context, server *local.Server, through uint64) error {
	held, err := lock(ctx, server)
	if err != nil {
		return err
	}
	defer held.Close()
	if _, err := server.Store.FoldUserOrders(ctx, through); err != nil {
		return err
	}
	review, err := server.Store.UserReview(ctx)
	if err != nil {
		return err
	}
	rows, err := server.Store.OpenSharedUsers(ctx)
	if err != nil {
		return err
	}
	if review.Stamp != shareduser.Stamp(server.Root) {
		all, err := server.Store.SharedUsers(ctx)
		if err != nil {
			return err
		}
		// A deletion is carried out once. An account of that name that appears later is the node's own.
		rows = slices.DeleteFunc(rows, func(row shareduser.Row) bool { return !row.Deleted })
		rows = append(rows, slices.DeleteFunc(all, func(row shareduser.Row) bool { return row.Deleted })...)
	}
	if len(rows) == 0 {
		return nil
	}
	passwords, err := fetchPasswords(ctx, server, rows)
	if err != nil {
		return fmt.Errorf("cannot fetch the passwords from the manager: %w", err)
	}
	return write(ctx, server, rows, passwords, review)
}

// write applies rows to this node's accounts. It first records which accounts it creates and which UIDs it vacates, since
// the files no longer tell that after a kill.
func write(ctx context.Context, server *local.Server, rows []shareduser.Row, passwords *passwords, review state.UserReview) error {
	files, err := shareduser.Open(ctx, server.Root)
	if err != nil {
		return err
	}
	defer files.Close()
	if damage := files.Unwritable(); damage != "" {
		return fault.Hint(fmt.Errorf("%w: %s", shareduser.ErrDamaged, damage), "%s", damageRemedy)
	}
	// The version before somebody else's change may be the last good one.
	files.KeepsBackups = review.Stamp != "" && review.Stamp != shareduser.Stamp(server.Root)

	before := slices.Clone(rows)
	writer, err := edit(ctx, server, files, rows, passwords, review.Vacated)
	if err != nil {
		return err
	}
	var added []shareduser.Row
	for i, row := range rows {
		if row.Installed != 0 && before[i].Installed == 0 || row.Created && !before[i].Created {
			added = append(added, row)
		}
	}
	if added != nil || len(writer.Vacated) > len(review.Vacated) {
		review.Vacated = writer.Vacated
		if err := server.Store.SharedUsersPlanned(ctx, added, review); err != nil {
			return err
		}
	}
	if err := files.Save(ctx); err != nil {
		return err
	}
	review.Stamp, review.Vacated = shareduser.Stamp(server.Root), writer.StillVacated()
	return server.Store.SharedUsersApplied(ctx, rows, review)
}

// edit applies rows to the files in memory.
func edit(ctx context.Context, server *local.Server, files *shareduser.Files, rows []shareduser.Row, passwords *passwords,
	vacated []uint32,
) (*shareduser.Writer, error) {
	var lookupErr error
	known := map[string]*shareduser.Record{}
	for i := range rows {
		known[rows[i].Key()] = &rows[i].Record
	}
	writer := &shareduser.Writer{
		Files: files, Root: server.Root, Vacated: vacated,
		Hash: func(row *shareduser.Row) (string, bool) {
			if hash, found := passwords.hash(&row.Record); found {
				return hash, true
			}
			hash := files.Hash(row.Name)
			return hash, shareduser.Digest(passwords.Key, hash) == row.Password
		},
		Lookup: func(key string) *shareduser.Record {
			if known[key] == nil && lookupErr == nil {
				var row *shareduser.Row
				if row, lookupErr = server.Store.SharedUser(ctx, key); row != nil {
					known[key] = &row.Record
				}
			}
			return known[key]
		},
	}
	writer.Write(rows)
	return writer, lookupErr
}

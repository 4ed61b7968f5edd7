package teardown

import (
	"context"
	"slices"

	"iwx/lib/shareduser"
)

// RemoveSharedUsers deletes the users that were created here to follow the manager, with their password hashes and their
// groups. Those that this server had by itself stay, such as the customers of a former manager.
func (s *Setup) RemoveSharedUsers(ctx context.Context) error {
	rows, err := s.Store.SharedUsers(ctx)
	if err != nil {
		return err
	}
	primaryGroups := map[string]bool{}
	for _, row := range rows {
		if row.Created && row.Kind == shareduser.User {
			primaryGroups[row.Group] = true
		}
	}
	rows = slices.DeleteFunc(rows, func(row shareduser.Row) bool {
		return row.Kept || !row.Created && !(row.Kind == shareduser.Group && primaryGroups[row.Name])
	})
	if len(rows) > 0 {
		if err := s.removeAccounts(ctx, rows); err != nil {
			return err
		}
	}
	return shareduser.RefusePasswd(s.Root, nil)
}

func (s *Setup) removeAccounts(ctx context.Context, rows []shareduser.Row) error {
	files, err := shareduser.Open(ctx, s.Root)
	if err != nil {
		return err
	}
	defer files.Close()
	// The former versions have the hashes too. They go first, which may make room on a full disk.
	if err := files.RemoveBackups(); err != nil {
		return err
	}
	files.KeepsBackups = true
	files.Remove(rows)
	return files.Save(ctx)
}

package migrate

import (
	"context"
	"fmt"

	"iwx/lib/database"
)

// moveUploadPath changes the directory for uploads that WordPress may have in a database, if the account's directory has
// changed. Otherwise uploads would fail, or go to the original.
func (r *run) moveUploadPath(ctx context.Context, s *database.Server, name string) error {
	if len(r.paths) == 0 {
		return nil
	}
	tables, err := optionTables(ctx, s, name)
	if err != nil {
		return err
	}
	for _, table := range tables {
		quoted, which := database.QuoteName(name)+"."+database.QuoteName(table), " WHERE option_name = 'upload_path'"
		rows, err := s.Query(ctx, "SELECT option_value FROM "+quoted+which)
		if err != nil {
			return err
		}
		if len(rows) != 1 {
			continue
		}
		old := database.Columns(rows[0])[0]
		moved := r.paths.apply([]byte(old))
		if string(moved) == old {
			continue
		}
		if err := s.Exec(ctx, fmt.Sprintf("UPDATE %s SET option_value = _utf8mb4 x'%x'%s", quoted, moved, which)); err != nil {
			return err
		}
		r.result.Notes = append(r.result.Notes, fmt.Sprintf("changed upload_path in table %s of database %s to %q", table, name, moved))
	}
	return nil
}

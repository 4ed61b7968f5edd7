package replication

import (
	"context"
	"fmt"

	"iwx/lib/database"
)

// A replica stores every event as SLAVESIDE_DISABLED, whether or not it is enabled on the primary. So the primary marks
// the enabled ones with the originator 0, which no server has, and which ALTER EVENT resets.

// findMarks prints a statement for each mark that is wrong.
const findMarks = `SELECT CONCAT('UPDATE mysql.event SET modified = modified, originator = ', status = 'DISABLED',
	' WHERE db = _utf8 0x', HEX(db), ' AND name = _utf8 0x', HEX(name)) FROM mysql.event WHERE status = IF(originator = 0, 'DISABLED', 'ENABLED')`

// markEvents updates the marks.
func markEvents(ctx context.Context, s *database.Server) error {
	marks, err := s.Poll(ctx, findMarks)
	if marks == nil {
		return err
	}
	return writeMarks(ctx, s, marks)
}

// writeMarks runs what findMarks has printed. It is logged as statements, since the table's columns differ between versions.
func writeMarks(ctx context.Context, s *database.Server, marks []string) error {
	if len(marks) == 0 {
		return nil
	}
	return s.Exec(ctx, append([]string{"SET binlog_format = STATEMENT"}, marks...)...)
}

// StartEvents enables the events on a promoted replica that were enabled on the old primary. Repeating it is safe.
func (r *Replica) StartEvents(ctx context.Context) error {
	return alterEvents(ctx, r.server, "status = 'SLAVESIDE_DISABLED' AND originator = 0", "ENABLE")
}

// alterEvents starts or stops some events on this server only, and marks them as enabled by their owners. The scheduler
// notices only ALTER EVENT, which also overwrites the character sets, so those are restored.
func alterEvents(ctx context.Context, s *database.Server, which, action string) error {
	rows, err := s.Query(ctx, `SELECT db, name, LEFT(definer, CHAR_LENGTH(definer) - LOCATE('@', REVERSE(definer))), SUBSTRING_INDEX(definer, '@', -1),
		definer, character_set_client, collation_connection, db_collation, modified FROM mysql.event WHERE `+which)
	if rows == nil {
		return err
	}
	statements := []string{database.Unlogged + ", sql_mode = ''"}
	for _, row := range rows {
		f := database.Columns(row)
		statements = append(statements, fmt.Sprintf("ALTER DEFINER = %s EVENT %s.%s %s", database.AccountName(f[2], f[3]), database.QuoteName(f[0]), database.QuoteName(f[1]), action),
			fmt.Sprintf("UPDATE mysql.event SET originator = 0, definer = %s, character_set_client = %q, collation_connection = %q, db_collation = %q, modified = %q WHERE db = %s AND name = %s",
				database.QuoteText(f[4]), f[5], f[6], f[7], f[8], database.QuoteText(f[0]), database.QuoteText(f[1])))
	}
	return s.Exec(ctx, statements...)
}

package replication

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
)

// ErrLongWrite is in the error of a server that cannot become read-only yet.
var ErrLongWrite = errors.New("a long write is running")

// CheckWrites fails with ErrLongWrite if SetReadOnly would have to wait now. It briefly takes the same lock, which
// delays the sites' writes but refuses none. It ignores other faults: a broken MariaDB is a reason to switch over.
func CheckWrites(ctx context.Context, here *local.Server) error {
	const patience = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, 3*patience)
	defer cancel()
	if used, _ := OnManager(ctx, here); used {
		if err := afterWrites(ctx, database.AtSocket(here), patience, "FLUSH LOCAL TABLES WITH READ LOCK"); errors.Is(err, ErrLongWrite) {
			return err
		}
	}
	return nil
}

// afterWrites runs a statement that waits up to limit for all running writes and table locks.
func afterWrites(ctx context.Context, s *database.Server, limit time.Duration, statement string) error {
	err := s.ExecLocally(ctx, fmt.Sprint("SET lock_wait_timeout = ", int(limit.Seconds())), statement)
	if database.ErrorNumber(err) != "1205" {
		return err
	}
	// The text of a statement is left out, since it can have a password or a site's data.
	rows, _ := s.Query(ctx, fmt.Sprint(`SELECT CONCAT('connection ', id, ' of ', user, ' for ', time, 's') FROM information_schema.processlist
		WHERE info IS NOT NULL AND time >= `, int(limit.Seconds()), ` AND state NOT LIKE 'Waiting for backup lock' ORDER BY info LIKE 'SELECT%', time DESC LIMIT 3`))
	suspects := "an idle connection holds a table lock"
	if rows != nil {
		suspects = strings.Join(rows, ", ")
	}
	return fault.Hint(fault.New(fault.Failed, "%w in %s: %s", ErrLongWrite, s, suspects),
		"try again when it has finished; to see it, and end it with KILL ID, run on %s: mariadb -e 'SHOW FULL PROCESSLIST'", s.Name)
}

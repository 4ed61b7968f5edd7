package database

import (
	"context"
	"errors"
	"fmt"
	"time"

	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/reserve"
)

// minFree is the free space, in bytes, below which a server's disk counts as full.
const minFree = 1 << 20

// CheckWritable fails unless the server that the settings name accepts the sites' writes. A trial write is not enough,
// because the administrator may write to a read-only server, and a write to a full disk hangs. On a remote server, the
// trial changes no row.
func CheckWritable(ctx context.Context, here *local.Server) error {
	s, err := Open(ctx, here)
	if err != nil {
		return err
	}
	return s.checkWritable(ctx)
}

func (s *Server) checkWritable(ctx context.Context) error {
	rows, err := s.query(ctx, "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('datadir', 'read_only', 'innodb_read_only')")
	for _, row := range rows {
		switch f := columns(row); {
		case f[0] != "datadir" && f[1] != "OFF":
			return s.readOnlyError(ctx, f[0])
		case f[0] == "datadir" && s.login == "": // it is on this machine
			if free, err := reserve.FreeFor(f[1]); err == nil && free < minFree {
				return fault.Hint(fault.New(fault.Failed, "the disk of %s has only %s free", s, human.Size(int64(free))), "free up space: df -h %s", f[1])
			}
		}
	}
	if err != nil {
		return err
	}
	if s.login == "" {
		return s.writeProbe(ctx, 1, askLimit)
	}
	_, err = s.query(ctx, hurry, "DELETE FROM mysql.time_zone WHERE 0")
	if e, is := errors.AsType[*sqlError](err); is && e.denied() {
		return nil
	}
	return err
}

const hurry = "SET lock_wait_timeout = 3, innodb_lock_wait_timeout = 3"

// writeProbe commits a change to a row of iwx's own table on a local server. The change is not replicated.
func (s *Server) writeProbe(ctx context.Context, row int, limit time.Duration) error {
	const create = "CREATE TABLE IF NOT EXISTS mysql.iwx_probe (id INT PRIMARY KEY, value DOUBLE) ENGINE = InnoDB"
	write := fmt.Sprintf("REPLACE INTO mysql.iwx_probe VALUES (%d, RAND())", row)
	_, err := s.queryWithin(ctx, limit, unlogged, hurry, write)
	if errorNumber(err) == "1146" { // no such table
		_, err = s.queryWithin(ctx, limit, unlogged, hurry, create, write)
	}
	return err
}

// ErrNotTested marks a failure of TestWrite that says nothing about MariaDB's ability to store data.
var ErrNotTested = errors.New("it was not carried out")

// TestWrite commits a change on the manager's MariaDB. It waits for a commit that hangs, because a second one would only
// report the first one's lock.
func (r *Replica) TestWrite(ctx context.Context) error {
	err := r.server.writeProbe(ctx, 2, execLimit)
	failure, fromClient := errors.AsType[*sqlError](err)
	if !fromClient {
		return err
	}
	switch failure.number {
	case "1205", "1213", // Somebody holds a lock, as backups do.
		"1040", "1203", "1226", // There are too many connections.
		"1044", "1045", "1142", "1227", "1698", "1820", "1862", "4151", // The login or a privilege is refused.
		"", "1049", "2026", "2047", // The client's option files have a mistake, such as an unknown option or database.
		"1932": // Only iwx's table is damaged.
		return fmt.Errorf("%w: %w", ErrNotTested, err)
	}
	return err
}

// readOnlyError returns the error for a server on which a variable forbids writes.
func (s *Server) readOnlyError(ctx context.Context, variable string) error {
	switch status, _ := s.replicaStatus(ctx); {
	case status["Master_User"] != replicaUser:
		return fault.Hint(fault.New(fault.Failed, "%s is read-only", s), "unless that is intended, turn off %s: %s", variable, s.ByHand(shell))
	case status["Slave_SQL_Running"] == "Yes":
		return fault.Hint(fault.New(fault.Busy, "%s is read-only until it has applied the old manager's last changes", s),
			"iwx-queued then makes it writable; to watch the progress: %s", s.ByHand(shell, "-e", "SHOW PROCESSLIST"))
	}
	return fault.Hint(fault.New(fault.Failed, "%s is read-only, and has stopped applying the old manager's last changes", s),
		"to retry, and see the cause: iwx-standby promote")
}

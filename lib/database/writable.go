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
	return s.CheckWritable(ctx)
}

func (s *Server) CheckWritable(ctx context.Context) error {
	rows, err := s.Poll(ctx, "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('datadir', 'read_only', 'innodb_read_only')")
	for _, row := range rows {
		switch f := Columns(row); {
		case f[0] != "datadir" && f[1] != "OFF":
			return s.readOnlyError(ctx, f[0])
		case f[0] == "datadir" && s.Login == "": // it is on this machine
			if free, err := reserve.FreeFor(f[1]); err == nil && free < minFree {
				return fault.Hint(fault.New(fault.Failed, "the disk of %s has only %s free", s, human.Size(int64(free))), "free up space: df -h %s", f[1])
			}
		}
	}
	if err != nil {
		return err
	}
	if s.Login == "" {
		return s.WriteProbe(ctx, 1, AskLimit)
	}
	_, err = s.Query(ctx, hurry, "DELETE FROM mysql.time_zone WHERE 0")
	if e, is := errors.AsType[*SQLError](err); is && e.Denied() {
		return nil
	}
	return err
}

const hurry = "SET lock_wait_timeout = 3, innodb_lock_wait_timeout = 3"

// WriteProbe commits a change to a row of iwx's own table on a local server. The change is not replicated.
func (s *Server) WriteProbe(ctx context.Context, row int, limit time.Duration) error {
	const create = "CREATE TABLE IF NOT EXISTS mysql.iwx_probe (id INT PRIMARY KEY, value DOUBLE) ENGINE = InnoDB"
	write := fmt.Sprintf("REPLACE INTO mysql.iwx_probe VALUES (%d, RAND())", row)
	_, err := s.QueryWithin(ctx, limit, Unlogged, hurry, write)
	if ErrorNumber(err) == "1146" { // no such table
		_, err = s.QueryWithin(ctx, limit, Unlogged, hurry, create, write)
	}
	return err
}

// readOnlyError returns the error for a server on which a variable forbids writes.
func (s *Server) readOnlyError(ctx context.Context, variable string) error {
	switch status, _ := s.ReplicaStatus(ctx); {
	case status["Master_User"] != ReplicaUser:
		return fault.Hint(fault.New(fault.Failed, "%s is read-only", s), "unless that is intended, turn off %s: %s", variable, s.ByHand(ClientProgram))
	case status["Slave_SQL_Running"] == "Yes":
		return fault.Hint(fault.New(fault.Busy, "%s is read-only until it has applied the old manager's last changes", s),
			"iwx-queued then makes it writable; to watch the progress: %s", s.ByHand(ClientProgram, "-e", "SHOW PROCESSLIST"))
	}
	return fault.Hint(fault.New(fault.Failed, "%s is read-only, and has stopped applying the old manager's last changes", s),
		"to retry, and see the cause: iwx-standby promote")
}

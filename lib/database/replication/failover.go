package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"iwx/lib/database"
	"iwx/lib/database/recovery"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// With semi-synchronous replication, the primary confirms a commit once the replica has received it. If the replica
// does not answer within a second, the primary goes on without it until it has caught up. Both sides are set at run
// time: in an option file, the replica's setting would make a crashed primary cut its binary log.

// awaitReplicas turns it on at the primary, whose variables are vars.
func awaitReplicas(ctx context.Context, s *database.Server, vars database.Variables) error {
	if vars["rpl_semi_sync_master_enabled"] != "OFF" {
		return nil
	}
	return s.ExecLocally(ctx, "SET GLOBAL rpl_semi_sync_master_timeout = 1000, rpl_semi_sync_master_wait_no_slave = OFF", "SET GLOBAL rpl_semi_sync_master_enabled = ON")
}

// acknowledging turns it on at the replica. Stopping the replica then tries to reach the primary, so that gets the
// shortest time limit.
const acknowledging = "SET GLOBAL rpl_semi_sync_slave_enabled = ON, rpl_semi_sync_slave_kill_conn_timeout = 1"

// Resume restarts replication after a restart of MariaDB or a failure to receive, unless the replica is ahead of the
// primary. It leaves a replica alone that an administrator has stopped, and returns the status.
// Unless there is doubt, it does not ask the primary while the replica keeps reading the same log.
func (r *Replica) Resume(ctx context.Context, doubt bool, ask func() (*Primary, error)) (map[string]string, error) {
	const acknowledges, applied = "@@rpl_semi_sync_slave_enabled", "@@gtid_slave_pos"
	status, err := r.status(ctx, false, acknowledges, applied)
	if rec := r.read(); status["Master_User"] != database.ReplicaUser || rec.Ahead || rec.Attach != nil {
		return status, err
	}
	failed := status["Slave_IO_Running"] == "No" && status["Last_IO_Errno"] != lostLog && (status["Last_IO_Errno"] != "0" || status["Master_Server_Id"] == "0")
	due := (status[acknowledges] != "1" || failed) && status["Last_SQL_Errno"] == "0"
	if log := r.progress().Log; log.Name != "" && log.Name == status["Master_Log_File"] {
		if r.advance(progress{log, status["Gtid_IO_Pos"]}); !due && !doubt && status["Slave_IO_Running"] == "Yes" {
			return status, nil
		}
	}
	status["Gtid_IO_Pos"] = cmp.Or(status["Gtid_IO_Pos"], status[applied])
	switch p, err := ask(); {
	case p == nil || p.Error != "":
		return status, err
	case isAhead(p, status) || p.wentBack(r.progress()):
		rec := r.read()
		rec.Ahead = true
		return status, errors.Join(r.save(rec), r.server.ExecLocally(ctx, "STOP SLAVE IO_THREAD"))
	case p.Logs != nil:
		r.advance(progress{p.Logs[len(p.Logs)-1], status["Gtid_IO_Pos"]})
	}
	if !due {
		return status, nil
	}
	return status, r.server.ExecLocally(ctx, acknowledging, "STOP SLAVE IO_THREAD", "START SLAVE")
}

// lostLog is the error number for a primary that cannot send what the replica needs next.
const lostLog = "1236"

var failedTable = input.Pattern(`^Could not execute \w+ event on table ([^.]+)\.(.+?); `)

// status is ReplicaStatus, but first gets the replica past an error in a MEMORY table. Such a table is empty after a
// restart or a physical copy, so missing rows are ignored until Keep finds that the replica has caught up.
func (r *Replica) status(ctx context.Context, promoting bool, variables ...string) (map[string]string, error) {
	for {
		status, err := r.server.ReplicaStatus(ctx, variables...)
		full, mismatch := status["Last_SQL_Errno"] == "1114", status["Last_SQL_Errno"] == "1032" || status["Last_SQL_Errno"] == "1062"
		m := failedTable().FindStringSubmatch(database.Columns(status["Last_SQL_Error"])[0])
		if m == nil || !full && !mismatch || status["Master_User"] != database.ReplicaUser || status["Slave_SQL_Running"] == "Yes" || status["Slave_IO_Running"] == "No" && !promoting {
			return status, err
		}
		rows, err := r.server.Query(ctx, fmt.Sprintf("SELECT 1 FROM information_schema.tables WHERE table_schema = _utf8 X'%x' AND table_name = _utf8 X'%x' AND engine = 'MEMORY'", m[1], m[2]))
		if rows == nil {
			return status, err
		}
		remedy := "SET GLOBAL slave_exec_mode = IDEMPOTENT"
		if full { // the customer's session had a higher limit; skipping the change would lose what its triggers wrote
			remedy += "; SET max_heap_table_size = 1 << 34; TRUNCATE " + database.QuoteName(m[1]) + "." + database.QuoteName(m[2])
		}
		if err := r.startApplying(ctx, status, remedy); err != nil {
			return status, err
		}
	}
}

// HasReceived reports whether the replica has received everything that p had, even if it has not applied it yet.
func (r *Replica) HasReceived(ctx context.Context, p *Primary) bool {
	status, _ := r.server.ReplicaStatus(ctx)
	return p.Error == "" && status["Slave_IO_Running"] == "Yes" && recovery.Covers(status["Gtid_IO_Pos"], p.Settings["gtid_binlog_pos"])
}

// Intact fails unless this server is a replica that acknowledges commits, and, with connected, is
// connected to the primary.
func (r *Replica) Intact(ctx context.Context, connected bool) error {
	status, err := r.status(ctx, false)
	switch {
	case err != nil:
		return err
	case status["Master_User"] != database.ReplicaUser:
		return fault.New(fault.Failed, "%s is not replicating from the manager", r.server)
	case status["Slave_IO_Running"] == "No" || status["Slave_SQL_Running"] != "Yes":
		return r.stoppedError(status)
	case connected && status["Slave_IO_Running"] != "Yes":
		return fault.New(fault.Failed, "the replica on %s cannot connect to the manager's MariaDB", r.server.Name)
	}
	rows, err := r.server.Poll(ctx, "SELECT @@rpl_semi_sync_slave_enabled")
	if err == nil && (len(rows) != 1 || rows[0] != "1") {
		err = fault.New(fault.Failed, "the replica on %s has been restarted, and is not semi-synchronous yet", r.server.Name)
	}
	return err
}

// OnManager reports whether the sites use the MariaDB of this manager, at the quorum IP.
func OnManager(ctx context.Context, here *local.Server) (bool, error) {
	where, _, err := locate(ctx, here)
	return where == atQuorum, err
}

// RunsHere reports whether database.server is known to be this manager, at any of its addresses.
func RunsHere(ctx context.Context, here *local.Server) bool {
	where, _, _ := locate(ctx, here) // After an error, it is elsewhere.
	return where != elsewhere
}

// Retire prepares the MariaDB of a replaced manager for a first copy. It dumps each database into dir, and marks it
// as incomplete, so that the first copy replaces it. That includes databases that are marked already: an interrupted
// restore leaves the same mark, and no dump. Repeating it is safe.
func (r *Replica) Retire(ctx context.Context, dir string) error {
	s := r.server
	if err := s.ExecLocally(ctx, "SET GLOBAL read_only = 1"); err != nil { // a later write would be in no dump
		return err
	}
	list, _, err := s.Schemas(ctx)
	if err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	var marks []string
	for _, d := range list {
		if !d.Used {
			continue
		}
		file := strings.NewReplacer("%", "%25", "/", "%2F").Replace(d.Name) + ".sql"
		if err := r.dumpAll(ctx, filepath.Join(dir, file), d.Name); err != nil {
			return fault.Errorf("dump of database %s: %w", d.Name, err)
		}
		marks = append(marks, database.MarkBusy(d.Name))
	}
	return s.Exec(ctx, append([]string{database.Unlogged}, marks...)...)
}

// dumpAll writes a database to disk, except views that cannot be read. After an error, an earlier dump is untouched.
func (r *Replica) dumpAll(ctx context.Context, path, name string) error {
	s := r.server
	objects, err := s.Objects(ctx, name)
	if err != nil {
		return err
	}
	broken, _, err := sqldump.FindUnreadable(ctx, s, name, database.NamesOf(objects, database.ViewKind))
	if err != nil {
		return err
	}
	to, err := atomicfile.Create(path, 0o600)
	if err != nil {
		return err
	}
	defer to.Close()
	if err := sqldump.Write(ctx, s, to, name, broken); err != nil {
		return err
	}
	return to.Commit()
}

// ErrNotTested marks a failure of TestWrite that says nothing about MariaDB's ability to store data.
var ErrNotTested = errors.New("it was not carried out")

// TestWrite commits a change on the manager's MariaDB. It waits for a commit that hangs, because a second one would only
// report the first one's lock.
func (r *Replica) TestWrite(ctx context.Context) error {
	err := r.server.WriteProbe(ctx, 2, database.ExecLimit)
	failure, fromClient := errors.AsType[*database.SQLError](err)
	if !fromClient {
		return err
	}
	switch failure.Number {
	case "1205", "1213", // Somebody holds a lock, as backups do.
		"1040", "1203", "1226", // There are too many connections.
		"1044", "1045", "1142", "1227", "1698", "1820", "1862", "4151", // The login or a privilege is refused.
		"", "1049", "2026", "2047", // The client's option files have a mistake, such as an unknown option or database.
		"1932": // Only iwx's table is damaged.
		return fmt.Errorf("%w: %w", ErrNotTested, err)
	}
	return err
}

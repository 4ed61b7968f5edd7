package database

import (
	"context"
	"errors"
	"path/filepath"
	"strings"

	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// With semi-synchronous replication, the primary confirms a commit once the replica has received it. If the replica
// does not answer within a second, the primary goes on without it until it has caught up. Both sides are set at run
// time: in an option file, the replica's setting would make a crashed primary cut its binary log.

// awaitReplicas turns it on at the primary, whose variables are vars.
func (s *Server) awaitReplicas(ctx context.Context, vars variables) error {
	if vars["rpl_semi_sync_master_enabled"] != "OFF" {
		return nil
	}
	return s.execLocally(ctx, "SET GLOBAL rpl_semi_sync_master_timeout = 1000, rpl_semi_sync_master_wait_no_slave = OFF", "SET GLOBAL rpl_semi_sync_master_enabled = ON")
}

// acknowledge turns it on at the replica, whose replicaStatus is status. Stopping the replica then tries to reach
// the primary, so that gets the shortest time limit.
func (r *Replica) acknowledge(ctx context.Context, status map[string]string) error {
	rows, err := r.server.query(ctx, "SELECT @@rpl_semi_sync_slave_enabled")
	if err != nil || len(rows) == 1 && rows[0] == "1" {
		return err
	}
	statements := []string{"SET GLOBAL rpl_semi_sync_slave_enabled = ON, rpl_semi_sync_slave_kill_conn_timeout = 1"}
	if status["Master_User"] == replicaUser && status["Slave_IO_Running"] != "No" {
		statements = append(statements, "STOP SLAVE IO_THREAD", "START SLAVE IO_THREAD")
	}
	return r.server.execLocally(ctx, statements...)
}

// Intact fails unless this server is a replica that acknowledges commits, and, with connected, is
// connected to the primary.
func (r *Replica) Intact(ctx context.Context, connected bool) error {
	status, err := r.server.replicaStatus(ctx)
	switch {
	case err != nil:
		return err
	case status["Master_User"] != replicaUser:
		return fault.New(fault.Failed, "%s is not replicating from the manager", r.server)
	case status["Slave_IO_Running"] == "No" || status["Slave_SQL_Running"] != "Yes":
		return r.stoppedError(status)
	case connected && status["Slave_IO_Running"] != "Yes":
		return fault.New(fault.Failed, "the replica on %s cannot connect to the manager's MariaDB", r.server.Name)
	}
	rows, err := r.server.query(ctx, "SELECT @@rpl_semi_sync_slave_enabled")
	if err == nil && (len(rows) != 1 || rows[0] != "1") {
		err = fault.New(fault.Failed, "the replica on %s has been restarted, and will not be semi-synchronous until the next mirror run", r.server.Name)
	}
	return err
}

// OnManager reports whether the sites use the MariaDB of this manager, at the quorum IP.
func OnManager(ctx context.Context, here *local.Server) (bool, error) {
	where, _, err := locate(ctx, here)
	return where == atQuorum, err
}

// IsDown reports whether no MariaDB runs on this server. One that is slow or refuses root is not down.
func IsDown(ctx context.Context, here *local.Server) bool {
	_, err := atSocket(here).query(ctx, "DO 1")
	return errors.Is(err, errAbsent)
}

// Retire prepares the MariaDB of a replaced manager for a first copy. It dumps each database into dir, and marks it
// as incomplete, so that the first copy replaces it. That includes databases that are marked already: an interrupted
// restore leaves the same mark, and no dump. Repeating it is safe.
func (r *Replica) Retire(ctx context.Context, dir string) error {
	s := r.server
	if err := s.execLocally(ctx, "SET GLOBAL read_only = 1"); err != nil { // a later write would be in no dump
		return err
	}
	list, _, err := s.schemas(ctx)
	if err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	var marks []string
	for _, d := range list {
		if !d.used {
			continue
		}
		file := strings.NewReplacer("%", "%25", "/", "%2F").Replace(d.Name) + ".sql"
		if err := r.dumpAll(ctx, filepath.Join(dir, file), d.Name); err != nil {
			return fault.Errorf("dump of database %s: %w", d.Name, err)
		}
		marks = append(marks, markBusy(d.Name))
	}
	return s.exec(ctx, append([]string{unlogged}, marks...)...)
}

// dumpAll writes a database to disk, except views that cannot be read. After an error, an earlier dump is untouched.
func (r *Replica) dumpAll(ctx context.Context, path, name string) error {
	s := r.server
	objects, err := s.objects(ctx, name)
	if err != nil {
		return err
	}
	broken, _, err := s.findUnreadable(ctx, name, namesOf(objects, viewKind))
	if err != nil {
		return err
	}
	var args []string
	for _, view := range broken {
		args = append(args, "--ignore-table="+name+"."+view)
	}
	to, err := atomicfile.Create(path, 0o600)
	if err != nil {
		return err
	}
	defer to.Close()
	if err := s.runDumper(ctx, to, stallLimit, name, append(args, "--", name)...); err != nil {
		return err
	}
	return to.Commit()
}

package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/database/recovery"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Replica is the MariaDB of the standby. It follows the manager's by MariaDB's own replication, with global transaction IDs
// (mariadb.com/kb/en/gtid), and is read only.
//
// A replica is iwx's if it connects as ReplicaUser. A database is part of an
// unfinished first copy if it is marked as half restored. All other databases are somebody else's, and stay as they are.
type Replica struct {
	server                          *database.Server
	rooted                          bool   // with a root directory of its own, no address moves to this server
	unit, options, record, received string // MariaDB's unit, and the paths of the option file, record and progress
	cluster                         string // its ID
	inSync                          string // the path of the file that noteSync keeps
	now                             func() time.Time

	logs map[string]logSummary // what LogEnd has read, by path
}

// ReplicaOf returns the MariaDB of this server. It does not connect to it.
func ReplicaOf(here *local.Server) *Replica {
	return &Replica{
		server: database.AtSocket(here), rooted: here.Sandboxed(), unit: host.FamilyOf(here.Root).Unit(host.MariaDBServer),
		options: host.StandbyOptions(here.Root), record: here.Replica, received: here.Received, cluster: here.Identity.ClusterID,
		inSync: filepath.Join(here.Run, "replica.in-sync"), now: here.Now,
	}
}

// Times of a replica.
const (
	CatchUp      = time.Minute            // the longest wait for it to apply what the primary had
	replicaCheck = 200 * time.Millisecond // between two looks at it
)

// Primary is the manager's MariaDB, as it was when the standby asked.
type Primary struct {
	primaryInfo
	open func(share string) (io.ReadWriteCloser, error)
}

// AskPrimary asks the manager to describe its MariaDB; open connects to Serve. It returns nil without an
// error if the databases of the sites are not on the manager.
func AskPrimary(open func(share string) (io.ReadWriteCloser, error)) (*Primary, error) {
	conn, err := open(Share)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	p := &Primary{open: open}
	if err := json.NewDecoder(conn).Decode(&p.primaryInfo); err != nil {
		return nil, fmt.Errorf("query the manager's MariaDB status: %w", err)
	}
	if p.Place == elsewhere && p.Error == "" {
		return nil, nil
	}
	return p, nil
}

// SurvivesTakeover reports whether the sites go on using this server after the standby has taken over.
func (p *Primary) SurvivesTakeover() bool { return p.Place == atOwnAddress }

// ReadOnly reports whether it refuses the writes of sites.
func (p *Primary) ReadOnly() bool { return p.Settings["read_only"] == "ON" || p.Sealed }

// KeepOptions are the arguments of Keep.
type KeepOptions struct {
	Rebuild   bool          // replace the replica even if it works, or has transactions that the primary lacks
	Limit     time.Duration // for Check
	Now       time.Time
	Notef     func(format string, args ...any) // announces a copy, which can take hours
	Replacing func() error                     // is called before this server's data changes
}

// Keep makes this server's MariaDB a working, read-only replica of p, and then calls Check. Repeating it is safe.
func (r *Replica) Keep(ctx context.Context, p *Primary, o *KeepOptions) (current bool, err error) {
	if err := r.repair(ctx, p, o); err != nil {
		return false, err
	}
	if rec := r.read(); rec.Attach != nil {
		if err := r.attach(ctx, p, *rec.Attach); err != nil {
			return false, err
		}
		rec.Attach = nil
		if err := r.save(rec); err != nil {
			return false, err
		}
	}
	if err := r.follow(ctx, p); err != nil {
		return false, err
	}
	if current, err = r.Check(ctx, p, o.Limit); err != nil {
		return current, err
	} else if p.ReadOnly() {
		return true, fault.Hint(fault.New(fault.Failed, "the manager's MariaDB is read-only, so the sites cannot write"), "make it writable on the manager: mariadb -e 'SET GLOBAL read_only = 0'")
	}
	return true, r.server.ExecLocally(ctx, "SET GLOBAL slave_exec_mode = STRICT")
}

// repair copies the data of p if this server has no replica, or a broken one.
func (r *Replica) repair(ctx context.Context, p *Primary, o *KeepOptions) error {
	rec := r.read()
	if err := cmp.Or(r.finishSwap(ctx, rec), p.err()); err != nil || rec.Attach != nil {
		return err
	}
	if rec.Swappable && r.cannotStart(ctx, o.Rebuild) {
		return because(fmt.Errorf("%s cannot start (see journalctl -u %s there)", r.server, r.unit), r.rebuild(ctx, p, rec, o, true))
	}
	own, err := r.server.Settings(ctx)
	status, resumeErr := r.Resume(ctx, p.wentBack(r.progress()), func() (*Primary, error) { return AskPrimary(p.open) })
	if err = cmp.Or(err, resumeErr); err != nil {
		return err
	}
	_ = os.RemoveAll(filepath.Join(own["datadir"], newCopy)) // a copy may have been killed
	_, noInfo := os.Stat(filepath.Join(own["datadir"], "master.info"))
	damaged := len(status) == 0 && noInfo == nil && r.progress() != progress{} // RESET SLAVE ALL would have deleted the file
	switch optionsErr := r.server.OptionsError(r.missingOptions(own, &p.primaryInfo)); {
	case damaged, status["Master_User"] == database.ReplicaUser:
		err = cmp.Or(r.server.ExecLocally(ctx, "SET GLOBAL read_only = 1"), r.remember(ctx, own))
	case optionsErr != nil:
		return optionsErr
	case len(status) > 0:
		return fault.Hint(fault.New(fault.Failed, "%s replicates from %s, which was not set up by iwx", r.server, status["Master_Host"]),
			"if that is not needed, run on the standby: %s -e 'STOP SLAVE; RESET SLAVE ALL'", database.OwnClient())
	default:
		return r.seed(ctx, p, own, rec, o)
	}
	switch rec = r.read(); {
	case err != nil:
	case o.Rebuild:
		err = r.rebuild(ctx, p, rec, o, false)
	case rec.Ahead:
		err = r.aheadError()
	case damaged, status["Last_IO_Errno"] == lostLog, status["Slave_SQL_Running"] == "No" && status["Last_SQL_Errno"] != "0":
		err = because(r.stoppedError(status), r.rebuild(ctx, p, rec, o, false))
	}
	return err
}

// because adds the reason for a rebuild to its error, if it has one.
func because(reason, err error) error {
	if err == nil {
		return nil
	}
	return fault.Hint(fault.Errorf("%s; %s", fault.Message(reason), fault.Message(err)), "%s", cmp.Or(fault.HintOf(err), rebuildHint))
}

// Check waits up to limit until the replica has applied everything that p had when it was asked; current
// reports that it has. The error says why the replica cannot take the primary's place. It can come with
// current, if settings are missing or somebody has written to the replica.
func (r *Replica) Check(ctx context.Context, p *Primary, limit time.Duration) (current bool, err error) {
	if p.Broken != nil {
		err := r.HasAll(ctx, *p.Broken, limit)
		return err == nil, err
	}
	s := r.server
	own, err := s.Settings(ctx)
	status, statusErr := s.ReplicaStatus(ctx)
	if err = cmp.Or(p.err(), err, statusErr); err != nil {
		return false, err
	}
	optionsErr := s.OptionsError(r.missingOptions(own, &p.primaryInfo))
	if status["Master_User"] != database.ReplicaUser {
		return false, cmp.Or(optionsErr, fault.Hint(fault.New(fault.Failed, "%s is not replicating from the manager", s), "to see why, run on the manager: iwx-node show %s", s.Name))
	}
	var whyLate error
	err = wait.Until(ctx, wait.Every(replicaCheck), within(limit, func() (done bool, err error) {
		if status, err = r.status(ctx, false); err != nil {
			return false, err
		}
		if status["Slave_IO_Running"] == "No" || status["Slave_SQL_Running"] != "Yes" {
			return false, r.stoppedError(status)
		}
		if status["Slave_IO_Running"] != "Yes" {
			whyLate = fault.Hint(fault.New(fault.Failed, "the replica on %s cannot connect to the manager's MariaDB: %s", s.Name, cmp.Or(status["Last_IO_Error"], "no answer")),
				"check whether a firewall blocks port %s of %s; if its login is refused, %s", p.Port, p.Address, rebuildHint)
			return false, nil
		}
		whyLate = fault.Hint(fault.New(fault.Failed, "the replica on %s is more than %s behind the manager's MariaDB", s.Name, human.Duration(limit)),
			"to see what it is waiting for, run on the standby: %s -e 'SHOW PROCESSLIST'; df -h", database.OwnClient())
		return r.hasApplied(ctx, p.Settings["gtid_binlog_pos"])
	}))
	if errors.Is(err, errLate) {
		err = whyLate
	}
	if err != nil {
		return false, err
	}
	if optionsErr != nil {
		return true, optionsErr
	}
	return true, r.checkUnwritten(ctx, own)
}

// checkUnwritten fails if somebody has written to the replica. Root can, although it is read-only.
func (r *Replica) checkUnwritten(ctx context.Context, own database.Variables) error {
	written, err := r.hasOwnWrites(ctx, own)
	if err != nil || !written {
		return err
	}
	return fault.Hint(fault.New(fault.Failed, "the replica on %s has been written to, so it differs from the manager's databases", r.server.Name),
		"find the program that does that, such as a cron job of root; then, %s", rebuildHint)
}

// HasOwnWrites reports whether changes were made on this server since it became a replica.
func (r *Replica) HasOwnWrites(ctx context.Context) (bool, error) {
	own, err := r.server.Settings(ctx)
	if err != nil {
		return false, err
	}
	return r.hasOwnWrites(ctx, own)
}

func (r *Replica) hasOwnWrites(ctx context.Context, own database.Variables) (bool, error) {
	if !strings.Contains(own["gtid_binlog_state"], "-"+own["server_id"]+"-") {
		return false, nil
	}
	_, written, err := lastWrite(ctx, r.server, own)
	return written, err
}

// CatchesUp asks p again, and reports whether the replica applies everything that p has now within limit.
func (r *Replica) CatchesUp(ctx context.Context, p *Primary, limit time.Duration) bool {
	latest, _ := AskPrimary(p.open)
	if latest == nil {
		return false
	}
	current, _ := r.Check(ctx, latest, limit)
	return current
}

// stoppedError returns the error for a replica of which a thread does not run. status is from ReplicaStatus.
func (r *Replica) stoppedError(status map[string]string) error {
	start := "run on the standby: " + database.OwnClient() + " -e 'START SLAVE'"
	if cause := cmp.Or(status["Last_SQL_Error"], status["Last_IO_Error"]); cause != "" {
		cause, _, _ = strings.Cut(cause, " Query: ") // it can have a password, or the data of a site
		return fault.Hint(fault.New(fault.Failed, "the replica on %s has stopped: %.300s", r.server.Name, cause), "fix the cause, then %s; or, %s", start, rebuildHint)
	}
	return fault.Hint(fault.New(fault.Failed, "the replica on %s was stopped", r.server.Name), "%s", start)
}

var errLate = errors.New("timed out")

// within wraps check, so that it fails with errLate once limit has passed and it is not done. A deadline of
// the context would instead kill the running client, and lose the reason for the delay.
func within(limit time.Duration, check func() (bool, error)) func() (bool, error) {
	took := wait.Stopwatch()
	return func() (bool, error) {
		done, err := check()
		if err == nil && !done && took() > limit {
			err = errLate
		}
		return done, err
	}
}

// hasApplied reports whether the replica has applied all transactions up to a position.
func (r *Replica) hasApplied(ctx context.Context, position string) (bool, error) {
	rows, err := r.server.Poll(ctx, "SELECT MASTER_GTID_WAIT("+database.QuoteText(position)+", 0)")
	return len(rows) == 1 && rows[0] == "0", err
}

// missingOptions returns the lines that this server, with the variables own, lacks in its option files to
// replicate the primary and to take its place.
func (r *Replica) missingOptions(own database.Variables, primary *primaryInfo) []string {
	lines := own.MissingOptions(primary.Port)
	if !r.rooted && !own.Listens(primary.Address) { // after a takeover, sites connect to the primary's address here
		lines = append(lines, "bind-address = *")
	}
	if own["slave_ddl_exec_mode"] != "STRICT" { // else a new database of the primary replaces one of that name here
		lines = append(lines, "slave_ddl_exec_mode = STRICT")
	}
	if id := primary.Settings["server_id"]; own["server_id"] == id {
		lines = append(lines, "a server_id other than "+id)
	}
	return lines
}

// Promote makes the replica a primary, after it has applied everything that it has received. If it cannot
// apply that, it stays a replica, unless force is set. If the server is no replica and has no data, Promote
// only clears read_only. Repeating it is safe.
func (r *Replica) Promote(ctx context.Context, force bool) (wasReplica bool, err error) {
	s := r.server
	if err := r.settleSwap(ctx); err != nil {
		return false, err
	}
	status, err := r.status(ctx, true)
	if err != nil {
		return false, err
	}
	if status["Master_User"] == database.ReplicaUser {
		if err := r.drain(ctx, status, CatchUp); err != nil && !force {
			return true, err
		}
		return true, r.takeOver(ctx)
	}
	foreign, _, err := r.classifyDatabases(ctx)
	if err != nil || foreign != nil || len(status) > 0 {
		return false, err
	}
	return false, s.ExecLocally(ctx, "SET GLOBAL read_only = 0")
}

// FinishPromotion is Promote for a daemon: it does not wait, and leaves a server that is not a replica alone. It does
// not retry a change that has failed, since part of that may have been applied to a table without transactions.
func (r *Replica) FinishPromotion(ctx context.Context) (wasReplica bool, err error) {
	if err := r.settleSwap(ctx); err != nil {
		return false, err
	}
	status, err := r.status(ctx, true)
	switch {
	case err != nil, status["Master_User"] != database.ReplicaUser:
		return false, err
	case status["Slave_SQL_Running"] != "Yes" && status["Last_SQL_Error"] != "" && !isTorn(ctx, r.server, status):
		return true, r.stoppedError(status)
	}
	if err := r.drain(ctx, status, 0); err != nil {
		return true, err
	}
	return true, r.takeOver(ctx)
}

// drain stops the replica's IO thread, and waits up to limit until its SQL thread has applied the relay
// log. status is from ReplicaStatus.
func (r *Replica) drain(ctx context.Context, status map[string]string, limit time.Duration) error {
	s := r.server
	_ = recovery.LinkRelayLogs(r.read().Own) // The daemon may have stopped. A failure only leaves a gap in the history.
	if status["Slave_SQL_Running"] != "Yes" && !isTorn(ctx, s, status) {
		if err := r.startApplying(ctx, status, "DO 0"); err != nil {
			return err
		}
	}
	if err := stopReceiving(ctx, s, status); err != nil {
		return err
	}
	err := wait.Until(ctx, wait.Every(replicaCheck), within(limit, func() (bool, error) {
		status, err := r.status(ctx, true)
		switch {
		case err != nil:
			return false, err
		case isTorn(ctx, s, status):
			return true, nil
		case status["Slave_SQL_Running"] != "Yes":
			return false, r.stoppedError(status)
		case !strings.Contains(status["Slave_SQL_Running_State"], "has read all relay log"):
			return false, nil
		}
		return r.hasApplied(ctx, status["Gtid_IO_Pos"])
	}))
	if errors.Is(err, errLate) {
		return fault.New(fault.Busy, "the replica on %s is still applying the changes it has received", s.Name)
	}
	return err
}

// startApplying runs a statement, and starts the SQL thread without losing the relay log. With global transaction IDs,
// starting the first thread would delete that, so they are turned off.
func (r *Replica) startApplying(ctx context.Context, status map[string]string, statement string) error {
	if status["Slave_IO_Running"] == "No" {
		places, err := unapplied(ctx, r.server, status)
		if err != nil {
			return err
		}
		statement = fmt.Sprintf("CHANGE MASTER TO MASTER_USE_GTID = no, RELAY_LOG_FILE = %s, RELAY_LOG_POS = %s; %s", database.QuoteText(places[0][0]), places[0][1], statement)
	}
	return r.server.ExecLocally(ctx, statement, "START SLAVE SQL_THREAD")
}

// takeOver makes a drained replica the primary. If it has no writes of its own, its binary log starts over at the old
// primary's position, so that server can follow it without a new copy.
func (r *Replica) takeOver(ctx context.Context) error {
	own, err := r.server.Settings(ctx)
	_ = recovery.LinkRelayLogs(own) // See drain.
	if _, written, logErr := lastWrite(ctx, r.server, own); err == nil && logErr == nil && !written && own["log_slave_updates"] == "OFF" {
		// A failure only costs a copy. Assigning one global variable directly to the other deadlocks MariaDB.
		_ = r.server.ExecLocally(ctx, "STOP SLAVE", "RESET MASTER", "SET @position = @@gtid_slave_pos", "SET GLOBAL gtid_binlog_state = @position")
	}
	return r.detach(ctx)
}

// detach ends replication, and lets the server take writes. It removes the replication settings last, since a
// repeated Promote or End recognizes the replica by them.
func (r *Replica) detach(ctx context.Context) error {
	return r.server.ExecLocally(ctx, "STOP SLAVE", "SET GLOBAL read_only = 0, rpl_semi_sync_slave_enabled = OFF", "RESET SLAVE ALL")
}

// Exists reports whether this server is a replica that iwx has set up.
func (r *Replica) Exists(ctx context.Context) (bool, error) {
	status, err := r.server.ReplicaStatus(ctx)
	return status["Master_User"] == database.ReplicaUser, err
}

// Content returns what the server has.
func (r *Replica) Content(ctx context.Context) (*database.Content, error) { return r.server.Read(ctx) }

// End ends the replication that iwx has set up, and keeps the databases. Repeating it is safe.
func (r *Replica) End(ctx context.Context) error {
	if err := r.settleSwap(ctx); err != nil {
		return err
	}
	exists, err := r.Exists(ctx)
	if exists {
		err = errors.Join(r.markFormer(ctx), r.detach(ctx))
		_ = recovery.ExpireRelayLogs(r.read().Own, 0) // The record may not name their directory.
	}
	return errors.Join(err, r.setOptions(""), atomicfile.Remove(r.record), atomicfile.Remove(r.received))
}

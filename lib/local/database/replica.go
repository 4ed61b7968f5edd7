package database

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// Replica is the MariaDB of the standby. It follows the manager's by MariaDB's own replication, with global transaction IDs
// (mariadb.com/kb/en/gtid), and is read only.
//
// MariaDB itself has all that iwx knows of it. A replica is iwx's if it connects as replicaUser. A database is part of an
// unfinished first copy if it has the table incomplete. All other databases are somebody else's, and stay as they are.
type Replica struct {
	server *Server
	rooted bool // with a root directory of its own, no address moves to this server
}

// ReplicaOf returns the MariaDB of this server. It does not connect to it.
func ReplicaOf(here *local.Server) *Replica { return &Replica{atSocket(here), here.HasRoot()} }

// Times of a replica.
const (
	CatchUp      = time.Minute            // the longest wait for it to apply what the primary had
	copyPatience = 10 * time.Minute       // for a first copy that does not advance
	replicaCheck = 200 * time.Millisecond // between two looks at it
)

// Primary is the manager's MariaDB, as it was when the standby asked.
type Primary struct {
	primaryInfo
	conn io.ReadWriteCloser
	in   *json.Decoder
}

// AskPrimary asks the manager for its MariaDB; open connects to Serve. It returns nil if the databases of the sites are not
// on the manager. The caller closes it.
func AskPrimary(open func(share string) (io.ReadWriteCloser, error)) (*Primary, error) {
	conn, err := open(Share)
	if cluster.ReasonOf(err) == cluster.RefusedMalformed { // a manager of an earlier version
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	p := &Primary{conn: conn, in: json.NewDecoder(conn)}
	if err := p.in.Decode(&p.primaryInfo); err != nil {
		conn.Close()
		return nil, fmt.Errorf("ask the manager for its MariaDB: %w", err)
	}
	if p.Place == elsewhere && p.Error == "" {
		return nil, conn.Close()
	}
	return p, nil
}

// Close ends the connection.
func (p *Primary) Close() error { return p.conn.Close() }

// Stays reports whether the sites go on using this server after the standby has taken over.
func (p *Primary) Stays() bool { return p.Place == atOwnPlace }

// ReadOnly reports whether it refuses the writes of sites.
func (p *Primary) ReadOnly() bool { return p.Settings["read_only"] == "ON" }

// Keep makes this server a replica, unless it is one, and then does what Check does. It calls copying before a first copy,
// which can take hours. Repeating it is safe.
func (r *Replica) Keep(ctx context.Context, p *Primary, limit time.Duration, copying func()) (current bool, err error) {
	is, lacking, err := r.inspect(ctx, p)
	switch {
	case err != nil:
	case is["Master_User"] == replicaUser:
		err = r.server.execLocally(ctx, "SET GLOBAL read_only = 1") // a restart ends it
	case lacking != nil:
		err = lacking
	default:
		err = r.seed(ctx, p, is, copying)
	}
	if err != nil {
		return false, err
	}
	if current, err = r.Check(ctx, p, limit); err == nil && p.ReadOnly() {
		err = fault.Hint(fault.New(fault.Failed, "the manager's MariaDB is read only, so the sites cannot write"), "on the manager: mariadb -e 'SET GLOBAL read_only = 0'")
	}
	return current, err
}

// Check waits at most limit until the replica has all that the primary had when it was asked, and reports whether it has. The
// error says what keeps the replica from taking the primary's place. It changes nothing.
func (r *Replica) Check(ctx context.Context, p *Primary, limit time.Duration) (current bool, err error) {
	is, lacking, err := r.inspect(ctx, p)
	if err != nil {
		return false, err
	}
	s := r.server
	if is["Master_User"] != replicaUser {
		return false, cmp.Or(lacking, fault.Hint(fault.New(fault.Failed, "%s is no replica of the manager's", s), "see why, on the manager: iwx-node show %s", s.Name))
	}
	var why error
	err = wait.Until(ctx, wait.Every(replicaCheck), within(limit, func() (done bool, err error) {
		if is, err = s.replicaStatus(ctx); err != nil {
			return false, err
		}
		if is["Slave_IO_Running"] == "No" || is["Slave_SQL_Running"] != "Yes" {
			return false, r.stopped(is)
		}
		if is["Slave_IO_Running"] != "Yes" {
			why = fault.Hint(fault.New(fault.Failed, "the replica on %s cannot connect to the manager's MariaDB: %s", s.Name, cmp.Or(is["Last_IO_Error"], "no answer")),
				"see whether a firewall closes port %s of %s; if its login is refused, %s", p.Port, p.Address, anew)
			return false, nil
		}
		why = fault.Hint(fault.New(fault.Failed, "the replica on %s is more than %s behind the manager's MariaDB", s.Name, cli.Duration(limit)),
			"see what it waits for, there: mariadb -e 'SHOW PROCESSLIST'; df -h /var/lib/mysql")
		return r.has(ctx, p.Settings["gtid_binlog_pos"])
	}))
	if errors.Is(err, errLate) {
		err = why
	}
	return err == nil, cmp.Or(err, lacking)
}

// anew is the hint for a replica that cannot go on.
const anew = "to begin anew, there: mariadb -e 'STOP SLAVE; RESET SLAVE ALL'"

// stopped returns the error for a replica of which a thread does not run.
func (r *Replica) stopped(is map[string]string) error {
	const start = "there: mariadb -e 'START SLAVE'"
	if cause := cmp.Or(is["Last_SQL_Error"], is["Last_IO_Error"]); cause != "" {
		cause, _, _ = strings.Cut(cause, " Query: ") // it can have a password, or the data of a site
		return fault.Hint(fault.New(fault.Failed, "the replica on %s has stopped: %.300s", r.server.Name, cause), "fix the cause, then %s; or, %s", start, anew)
	}
	return fault.Hint(fault.New(fault.Failed, "the replica on %s was stopped", r.server.Name), start)
}

var errLate = errors.New("the time is over")

// within returns a check that fails with errLate when it is not done after the limit. A deadline would also end the
// client, and lose the reason.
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

// has reports whether the replica has applied all transactions up to a position.
func (r *Replica) has(ctx context.Context, position string) (bool, error) {
	rows, err := r.server.query(ctx, fmt.Sprintf("SELECT MASTER_GTID_WAIT(%q, 0)", position))
	return len(rows) == 1 && rows[0] == "0", err
}

// inspect returns the state of replication, and as lacking the error for settings that this server needs to take the
// primary's place.
func (r *Replica) inspect(ctx context.Context, p *Primary) (is map[string]string, lacking, err error) {
	if err := p.err(); err != nil {
		return nil, nil, err
	}
	own, err := r.server.settings(ctx)
	if err != nil {
		return nil, nil, err
	}
	is, err = r.server.replicaStatus(ctx)
	return is, r.server.optionsError(r.missingOptions(own, &p.primaryInfo)), err
}

// missingOptions returns the lines that this server's option files need.
func (r *Replica) missingOptions(own variables, o *primaryInfo) []string {
	lines := own.missingOptions(o.Port)
	if !r.rooted && !own.listens(o.Address) { // after a takeover, sites connect to the primary's address here
		lines = append(lines, "bind-address = *")
	}
	if own["slave_ddl_exec_mode"] != "STRICT" { // else a new database of the primary replaces one of that name here
		lines = append(lines, "slave_ddl_exec_mode = STRICT")
	}
	if id := o.Settings["server_id"]; own["server_id"] == id {
		lines = append(lines, "another server_id than "+id)
	}
	return lines
}

// owners returns the databases that have something of somebody else's, and the statements that drop an unfinished copy.
func (r *Replica) owners(ctx context.Context) (foreign, drops []string, err error) {
	list, _, err := r.server.schemas(ctx)
	for _, d := range list {
		if d.incomplete {
			drops = append(drops, "DROP DATABASE "+quoteName(d.Name))
		} else if d.used {
			foreign = append(foreign, d.Name)
		}
	}
	return foreign, drops, err
}

// seed makes a replica of a server that has no data. If it fails, the copied databases are gone again.
func (r *Replica) seed(ctx context.Context, p *Primary, is map[string]string, copying func()) error {
	s := r.server
	if len(is) > 0 {
		return fault.Hint(fault.New(fault.Failed, "%s replicates from %s, which iwx has not set up", s, is["Master_Host"]), "if nothing needs that, %s", anew)
	}
	foreign, drops, err := r.owners(ctx)
	if err != nil {
		return err
	}
	if foreign != nil {
		return fault.Hint(fault.New(fault.Failed, "%s has databases that are no replica, and iwx does not overwrite them: %s", s, cli.Some(foreign, 5)),
			"drop each if nothing needs it, there: %s", s.ByHand("mariadb-admin", "drop", foreign[0]))
	}
	copying()
	names, password, err := r.load(ctx, p, drops)
	if err != nil {
		if _, drops, _ = r.owners(ctx); drops != nil {
			_ = s.execLocally(ctx, drops...) // the disk may be full; if this fails too, the next run drops them
		}
		return err
	}
	var statements []string
	if names != nil {
		statements = []string{"DROP TABLE IF EXISTS " + strings.Join(names, "."+incomplete+", ") + "." + incomplete}
	}
	tls := 0
	if p.Settings["have_ssl"] == "YES" {
		tls = 1
	}
	return s.execLocally(context.WithoutCancel(ctx), append(statements, fmt.Sprintf(`CHANGE MASTER TO MASTER_HOST = %q, MASTER_PORT = %s, MASTER_USER = %q, MASTER_PASSWORD = %q,
		MASTER_SSL = %d, MASTER_SSL_VERIFY_SERVER_CERT = 0, MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 10`, p.Address, p.Port, replicaUser, password, tls), "START SLAVE")...)
}

// load has the manager send a first copy, and runs it after the statements first. It returns the quoted names of the databases,
// which have the table incomplete, and the password for replication.
func (r *Replica) load(ctx context.Context, p *Primary, first []string) (names []string, password string, err error) {
	s := r.server
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	context.AfterFunc(ctx, func() { p.Close() })
	silent := time.AfterFunc(copyPatience, func() {
		stop(fault.Hint(fault.New(fault.Busy, "the first copy of the databases has not advanced for %s", cli.Duration(copyPatience)),
			"look for a locked table or a full disk, on the manager and on %s: mariadb -e 'SHOW PROCESSLIST'", s.Name))
	})
	defer silent.Stop()
	var broken error // of the manager, after which the client may fail at half a statement
	next := func() (is part) {
		if broken = p.in.Decode(&is); broken != nil {
			broken = fmt.Errorf("the manager has broken off the first copy of the databases: %w", broken)
		}
		broken = cmp.Or(broken, is.err())
		silent.Reset(copyPatience)
		return is
	}
	err = s.runClient(ctx, s.asAdmin(ctx, shell, "--connect-timeout=10", largest, "--batch", "--binary-mode"), func(to io.Writer) error {
		if _, err := io.WriteString(p.conn, "copy\n"); err != nil {
			return err
		}
		is := next()
		statements := append([]string{unlogged, "SET GLOBAL read_only = 1"}, first...)
		for _, d := range is.Databases {
			name := quoteName(d.Name)
			names = append(names, name)
			statements = append(statements, "CREATE DATABASE IF NOT EXISTS "+name, "CREATE TABLE "+name+"."+incomplete+" (x INT)", "ALTER DATABASE "+name+" COLLATE "+quoteName(d.Collation))
		}
		is.SQL = append([]byte(strings.Join(statements, ";\n")+";\n"), is.SQL...)
		for ; broken == nil && is.Password == ""; is = next() {
			if _, err := to.Write(is.SQL); err != nil {
				return err
			}
		}
		password = is.Password
		return nil
	})
	return names, password, cmp.Or(context.Cause(ctx), broken, err)
}

// Promote makes the replica a primary, after it has applied all that it has received, and reports whether there was one. If
// it cannot apply that, it stays a replica, unless force is set. A MariaDB without data only takes writes again. Repeating it
// is safe.
func (r *Replica) Promote(ctx context.Context, force bool) (was bool, err error) {
	s := r.server
	is, err := s.replicaStatus(ctx)
	if err != nil {
		return false, err
	}
	if is["Master_User"] == replicaUser {
		if err := r.drain(ctx, is); err != nil && !force {
			return true, err
		}
		return true, r.detach(ctx)
	}
	foreign, _, err := r.owners(ctx)
	if err != nil || foreign != nil || len(is) > 0 {
		return false, err
	}
	return false, s.execLocally(ctx, "SET GLOBAL read_only = 0")
}

// drain has the replica receive no more, and waits until it has applied its relay log.
func (r *Replica) drain(ctx context.Context, is map[string]string) error {
	s := r.server
	var statements []string
	if is["Slave_SQL_Running"] != "Yes" {
		if is["Slave_IO_Running"] == "No" { // with global transaction IDs, the first thread that starts deletes the relay log
			statements = []string{fmt.Sprintf("CHANGE MASTER TO MASTER_USE_GTID = no, RELAY_LOG_FILE = %q, RELAY_LOG_POS = %s", is["Relay_Log_File"], is["Relay_Log_Pos"])}
		}
		statements = append(statements, "START SLAVE SQL_THREAD")
	}
	if err := s.execLocally(ctx, append(statements, "STOP SLAVE IO_THREAD")...); err != nil {
		return err
	}
	err := wait.Until(ctx, wait.Every(replicaCheck), within(CatchUp, func() (bool, error) {
		is, err := s.replicaStatus(ctx)
		switch {
		case err != nil:
			return false, err
		case is["Slave_SQL_Running"] != "Yes":
			return false, r.stopped(is)
		case !strings.Contains(is["Slave_SQL_Running_State"], "has read all relay log"):
			return false, nil
		}
		return r.has(ctx, is["Gtid_IO_Pos"])
	}))
	if errors.Is(err, errLate) {
		return fault.New(fault.Busy, "the replica on %s still applies what it has received", s.Name)
	}
	return err
}

// detach makes a replica a server of its own. What marks it as iwx's goes last.
func (r *Replica) detach(ctx context.Context) error {
	return r.server.execLocally(ctx, "STOP SLAVE", "SET GLOBAL read_only = 0", "RESET SLAVE ALL")
}

// Exists reports whether this server is a replica that iwx has set up.
func (r *Replica) Exists(ctx context.Context) (bool, error) {
	is, err := r.server.replicaStatus(ctx)
	return is["Master_User"] == replicaUser, err
}

// Content returns what the server has.
func (r *Replica) Content(ctx context.Context) (*Content, error) { return r.server.Read(ctx) }

// End ends the replication that iwx has set up, and keeps the databases. Repeating it is safe.
func (r *Replica) End(ctx context.Context) error {
	if is, err := r.Exists(ctx); !is {
		return err
	}
	return r.detach(ctx)
}

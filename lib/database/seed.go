package database

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// This file is the standby's side of the first copy; see firstcopy.go.

// copyPatience is how long a first copy may stall.
const copyPatience = 10 * time.Minute

// classifyDatabases returns the names of the databases that have somebody else's data, and the statements
// that drop those of an unfinished first copy. Empty databases are in neither list.
func (r *Replica) classifyDatabases(ctx context.Context) (foreign, drops []string, err error) {
	list, _, err := r.server.schemas(ctx)
	exists := map[string]bool{}
	for _, d := range list {
		exists[d.Name] = true
	}
	var markers []string
	for _, d := range list {
		switch {
		case strings.HasPrefix(d.Name, busyPrefix):
			markers = append(markers, dropDatabase(d.Name))
		case exists[busyName(d.Name)]:
			drops = append(drops, dropDatabase(d.Name))
		case d.used:
			foreign = append(foreign, d.Name)
		}
	}
	return foreign, append(drops, markers...), err
}

// seed makes this server a replica: it loads a first copy from p, and starts replication. It refuses if
// status shows other replication, or if the server has other data. If loading fails, it drops the copied
// databases. It calls copying before it loads.
func (r *Replica) seed(ctx context.Context, p *Primary, status map[string]string, copying func()) error {
	s := r.server
	if len(status) > 0 {
		return fault.Hint(fault.New(fault.Failed, "%s replicates from %s, which was not set up by iwx", s, status["Master_Host"]), "if that is not needed, %s", resetHint)
	}
	foreign, drops, err := r.classifyDatabases(ctx)
	if err != nil {
		return err
	}
	if foreign != nil {
		return fault.Hint(fault.New(fault.Failed, "%s has databases of its own, which iwx will not overwrite: %s", s, human.JoinAtMost(foreign, 5)),
			"if they are not needed, drop them on that server: %s", s.ByHand("mariadb-admin", "drop", foreign[0]))
	}
	copying()
	finish, password, err := r.load(ctx, p, drops)
	if err != nil {
		if _, drops, _ = r.classifyDatabases(ctx); drops != nil {
			_ = s.exec(ctx, append([]string{unlogged}, drops...)...) // the disk may be full; if this fails too, the next run drops them
		}
		return err
	}

	// Mark the databases as complete, and start replication from the position that the dump has set.
	tls := 0
	if p.Settings["have_ssl"] == "YES" {
		tls = 1
	}
	return s.exec(context.WithoutCancel(ctx), append(finish, acknowledging, fmt.Sprintf(`CHANGE MASTER TO MASTER_HOST = %q, MASTER_PORT = %s, MASTER_USER = %q, MASTER_PASSWORD = %q,
		MASTER_SSL = %d, MASTER_SSL_VERIFY_SERVER_CERT = 0, MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 10`, p.Address, p.Port, replicaUser, password, tls), "START SLAVE")...)
}

// incoming is a first copy that is being received.
type incoming struct {
	part    // the next one to load
	primary *Primary
	stall   *time.Timer
	failure error // the manager's; it comes before the client's error, which may only be about half a statement
}

func (in *incoming) next() {
	in.part = part{}
	if in.failure = in.primary.in.Decode(&in.part); in.failure != nil {
		in.failure = fmt.Errorf("the manager aborted the first copy of the databases: %w", in.failure)
	}
	in.failure = cmp.Or(in.failure, in.err())
	in.stall.Reset(copyPatience)
}

func (in *incoming) more() bool { return in.failure == nil && in.Password == "" }

// feed writes the SQL of the next parts, as long as they have the same label.
func (in *incoming) feed(to io.Writer) error {
	if _, err := io.WriteString(to, unlogged+";\n"); err != nil {
		return err
	}
	for first := in.label; in.more() && in.label == first; in.next() {
		if _, err := to.Write(in.SQL); err != nil {
			return err
		}
	}
	return nil
}

// load asks the manager for a first copy, and loads it after the statements drops. It marks each database as half
// restored, and returns the statements that remove the marks, and the password for replication.
func (r *Replica) load(ctx context.Context, p *Primary, drops []string) (finish []string, password string, err error) {
	s := r.server
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	context.AfterFunc(ctx, func() { p.Close() })
	in := &incoming{primary: p, stall: time.AfterFunc(copyPatience, func() {
		stop(fault.Hint(fault.New(fault.Busy, "the first copy of the databases has stalled for %s", human.Duration(copyPatience)),
			"look for a locked table or a full disk, on the manager and on %s: mariadb -e 'SHOW PROCESSLIST'", s.Name))
	})}
	defer in.stall.Stop()
	if _, err := io.WriteString(p.conn, "copy\n"); err != nil {
		return nil, "", err
	}
	if in.next(); in.failure != nil {
		return nil, "", cmp.Or(context.Cause(ctx), in.failure)
	}
	if !in.Labelled {
		return nil, "", fault.Hint(fault.New(fault.Failed, "the manager's version of iwx is too old to send a first copy that keeps customers' databases isolated"), "upgrade iwx on the manager")
	}

	statements, finish := append([]string{unlogged, "SET GLOBAL read_only = 1"}, drops...), []string{unlogged}
	var managersMarks []string
	for _, d := range in.Databases {
		if strings.HasPrefix(d.Name, busyPrefix) {
			managersMarks = append(managersMarks, "CREATE DATABASE IF NOT EXISTS "+quoteName(d.Name))
		}
		statements = append(statements, markBusy(d.Name), "CREATE DATABASE IF NOT EXISTS "+quoteName(d.Name), "ALTER DATABASE "+quoteName(d.Name)+characterSet(d.Collation))
		finish = append(finish, dropDatabase(busyName(d.Name)))
	}
	if err := s.exec(ctx, statements...); err != nil {
		return nil, "", err
	}
	restore, _, err := s.allowPacket(ctx, maxStatement)
	if err != nil {
		return nil, "", err
	}
	defer restore()
	for err == nil && in.more() {
		if in.Database == "" {
			err = s.runClient(ctx, s.asAdmin(ctx, shell, batchOptions()...), in.feed)
		} else {
			err = r.loadParts(ctx, in)
		}
	}
	return append(finish, managersMarks...), in.Password, cmp.Or(context.Cause(ctx), in.failure, err)
}

// loadParts loads the next parts with the same label, in a session with privileges on their database only. Views
// also need to see what their definer can.
func (r *Replica) loadParts(ctx context.Context, in *incoming) error {
	s, l := r.server, in.label
	loader, create := s.loader(replicaUser, l.Database, nobody)
	account := accountName(loader.user, s.from[0])
	create = append(create, "GRANT READ_ONLY ADMIN, BINLOG ADMIN ON *.* TO "+account) // to write to a replica, and not to its log
	if l.Definer != "" {
		create = append(create, "GRANT SET USER ON *.* TO "+account)
	}
	for _, on := range in.Readable {
		create = append(create, "GRANT SELECT, EXECUTE ON "+on+" TO "+account)
	}
	defer func() { _ = s.execLocally(context.WithoutCancel(ctx), loader.retire(false)...) }() // nobody knows its password anyway
	err := s.execLocally(ctx, create...)
	if err == nil && l.Definer == "" {
		err = loader.run(ctx, in.feed)
	} else if err == nil {
		var failed []*sqlError
		failed, err = loader.runAll(ctx, in.feed)
		if i := slices.IndexFunc(failed, func(e *sqlError) bool { return !e.stale() && !(l.Views && e.denied()) }); i >= 0 {
			err = failed[i]
		}
	}
	if err != nil {
		return fault.Errorf("%w (in database %s)", err, l.Database)
	}
	return nil
}

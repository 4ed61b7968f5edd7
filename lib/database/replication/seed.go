package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// This file is the standby's side of the first copy; see firstcopy.go.

// copyPatience is how long a first copy may stall.
const copyPatience = 10 * time.Minute

// classifyDatabases returns the names of the databases that have somebody else's data, and the statements
// that drop those of an unfinished first copy. Empty databases are in neither list.
func (r *Replica) classifyDatabases(ctx context.Context) (foreign, drops []string, err error) {
	list, _, err := r.server.Schemas(ctx)
	exists := lists.Set(lists.Map(list, func(d database.Schema) string { return d.Name }))
	var markers []string
	for _, d := range list {
		switch {
		case strings.HasPrefix(d.Name, database.BusyPrefix):
			markers = append(markers, database.DropDatabase(d.Name))
		case exists[database.BusyName(d.Name)]:
			drops = append(drops, database.DropDatabase(d.Name))
		case d.Used:
			foreign = append(foreign, d.Name)
		}
	}
	return foreign, append(drops, markers...), err
}

func (r *Replica) foreignError(names []string) error {
	return fault.Hint(fault.New(fault.Failed, "%s has databases of its own, which iwx will not overwrite: %s", r.server, human.JoinAtMost(names, 5)),
		"if they are not needed, drop them on that server: %s", r.server.ByHand("mariadb-admin", "drop", names[0]))
}

// seed gives a server that is not a replica the data of p, unless it has data other than an earlier replica. A former
// primary keeps its own if that ends where the logs of p begin. Otherwise it gets a physical copy, or else dumps, which
// are dropped on failure.
func (r *Replica) seed(ctx context.Context, p *Primary, own database.Variables, rec *record, o *KeepOptions) error {
	s := r.server
	foreign, drops, err := r.classifyDatabases(ctx)
	if err != nil {
		return err
	}
	rec.Own, rec.Swappable = own, r.canSwap(ctx, own)
	if foreign != nil && r.isOutdatedCopy(ctx, own, foreign) {
		unique := slices.DeleteFunc(slices.Clone(foreign), func(name string) bool { return slices.Contains(p.Databases, name) })
		switch {
		case rec.Swappable && len(unique) > 0: // the next rebuild must not delete this copy
			return r.replace(ctx, p, own, rec, o, previousCopy+o.Now.Format(sqldump.TimeSuffix), false)
		case len(unique) > 0:
			return r.foreignError(unique)
		}
		foreign, drops = nil, append(lists.Map(foreign, database.DropDatabase), drops...)
	}
	if foreign != nil {
		return r.foreignError(foreign)
	}
	if rec.HandedOver && !o.Rebuild && p.Logs != nil && p.Logs[0].Start != "" {
		if end, _, err := lastWrite(ctx, s, own); err == nil && end == p.Logs[0].Start {
			o.Notef("reversing the replication, since this server has the databases as they were at the switchover")
			*rec = record{Exact: p.Exact, Attach: &end, Own: own, Swappable: rec.Swappable}
			return r.save(rec)
		}
	}
	if p.hasFormatOf(own) && rec.Swappable {
		// A replica from dumps is better than none, and takes the place of a former manager's databases.
		err := r.replace(ctx, p, own, rec, o, previousCopy, false)
		if err == nil || rec.Swap != nil || rec.Tries < 2 && !errors.Is(err, errNoRoom) {
			return err
		}
		o.Notef("falling back to dumps: %s", fault.Message(err))
	}
	o.Notef("copying the manager's databases")
	rec.Exact, rec.HandedOver, rec.Ahead, rec.Failed, rec.Crash = false, false, false, "", p.Crash
	if err := o.Replacing(); err != nil {
		return err
	}
	if err := r.save(rec); err != nil {
		return err
	}
	finish, password, err := r.load(ctx, p, wantDumps, drops)
	if err != nil {
		if _, drops, _ = r.classifyDatabases(ctx); drops != nil {
			_ = s.Exec(ctx, append([]string{database.Unlogged}, drops...)...) // the disk may be full; if this fails too, the next run drops them
		}
		return err
	}
	return r.connect(ctx, p, password, finish)
}

// attach starts replication on a server that has the data of p up to a position.
func (r *Replica) attach(ctx context.Context, p *Primary, position string) error {
	marks, err := r.server.Query(ctx, "SHOW DATABASES LIKE '"+database.BusyPrefix+"%'")
	account, askErr := p.ask(ctx, wantAccount)
	if err = cmp.Or(err, askErr); err != nil {
		return err
	}
	marks = slices.DeleteFunc(marks, func(name string) bool { return slices.Contains(p.Databases, name) }) // the rest are Retire's
	reset := []string{database.Unlogged, "STOP SLAVE", "RESET SLAVE ALL", "RESET MASTER", "SET GLOBAL gtid_slave_pos = " + database.QuoteText(position)}
	return r.connect(ctx, p, account.Password, append(reset, lists.Map(marks, database.DropDatabase)...))
}

// connect runs the statements that finish a copy, and starts replication. It empties the binary log, so that anything
// found there later was written on the replica.
func (r *Replica) connect(ctx context.Context, p *Primary, password string, finish []string) error {
	_ = atomicfile.Remove(r.received) // at worst, the replica counts as ahead
	if dir := r.read().Own["datadir"]; dir != "" {
		_ = atomicfile.Remove(filepath.Join(dir, formerFile)) // at worst, isOutdatedCopy finds the writes
	}
	tls := map[string]int{"YES": 1}[p.Settings["have_ssl"]]
	err := r.server.Exec(context.WithoutCancel(ctx), append(finish, "RESET MASTER", acknowledging,
		fmt.Sprintf(`CHANGE MASTER TO MASTER_HOST = %s, MASTER_PORT = %s, MASTER_USER = %s, MASTER_PASSWORD = %s,
		MASTER_SSL = %d, MASTER_SSL_VERIFY_SERVER_CERT = 0, MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 10`,
			database.QuoteText(p.Address), p.Port, database.QuoteText(database.ReplicaUser), database.QuoteText(password), tls), "START SLAVE")...)
	return cmp.Or(err, atomicfile.SyncFileSystem(r.read().Own["datadir"])) // MariaDB does not sync master.info
}

// incoming is a first copy that is being received.
type incoming struct {
	part    // the next one to load
	from    *json.Decoder
	stall   *time.Timer
	failure error // the manager's; it comes before the client's error, which may only be about half a statement
}

// request sends a request on a new connection, and reads the first part. The context that it returns ends if the
// reply stalls. The caller calls done.
func (p *Primary) request(ctx context.Context, line string) (in *incoming, _ context.Context, done func()) {
	conn, err := p.open(Share)
	if err != nil {
		return &incoming{failure: err}, ctx, func() {}
	}
	ctx, stop := context.WithCancelCause(ctx)
	context.AfterFunc(ctx, func() { conn.Close() })
	in = &incoming{from: json.NewDecoder(conn), stall: time.AfterFunc(copyPatience, func() {
		stop(fault.Hint(fault.New(fault.Busy, "the first copy of the databases has stalled for %s", human.Duration(copyPatience)),
			"look for a locked table or a full disk, on the manager and on the standby: %s -e 'SHOW PROCESSLIST'", database.OwnClient()))
	})}
	var info primaryInfo
	if in.failure = cmp.Or(in.from.Decode(&info), info.err()); in.failure == nil {
		_, _ = io.WriteString(conn, line) // next notices a broken connection
		in.next()
	}
	return in, ctx, func() { in.stall.Stop(); stop(nil) }
}

// ask sends a request whose reply is a single part.
func (p *Primary) ask(ctx context.Context, line string) (part, error) {
	in, _, done := p.request(ctx, line)
	done()
	return in.part, in.failure
}

func (in *incoming) next() {
	in.part = part{}
	if in.failure = in.from.Decode(&in.part); in.failure != nil {
		in.failure = fmt.Errorf("the manager aborted the first copy of the databases: %w", in.failure)
	}
	in.failure = cmp.Or(in.failure, in.err())
	in.stall.Reset(copyPatience)
}

func (in *incoming) more() bool { return in.failure == nil && in.Password == "" && !in.Done }

// feed writes the SQL of the next parts, as long as they have the same label.
func (in *incoming) feed(to io.Writer) error {
	if _, err := io.WriteString(to, database.Unlogged+";\n"); err != nil {
		return err
	}
	return in.copyTo(to)
}

func (in *incoming) copyTo(to io.Writer) error {
	for first := in.label; in.more() && in.label == first; in.next() {
		if _, err := to.Write(in.SQL); err != nil {
			return err
		}
	}
	return nil
}

// load asks the manager for a first copy, and loads it after the statements drops. It marks each database as half
// restored, and returns the statements that remove the marks, and the password for replication.
func (r *Replica) load(ctx context.Context, p *Primary, request string, drops []string) (finish []string, password string, err error) {
	s := r.server
	in, ctx, done := p.request(ctx, request)
	defer done()
	if in.failure != nil {
		return nil, "", cmp.Or(context.Cause(ctx), in.failure)
	}

	statements, finish := append([]string{database.Unlogged, "SET GLOBAL read_only = 1"}, drops...), []string{database.Unlogged}
	var managersMarks []string
	for _, d := range in.Databases {
		if strings.HasPrefix(d.Name, database.BusyPrefix) {
			managersMarks = append(managersMarks, "CREATE DATABASE IF NOT EXISTS "+database.QuoteName(d.Name))
		}
		statements = append(statements, database.MarkBusy(d.Name), "CREATE DATABASE IF NOT EXISTS "+database.QuoteName(d.Name), "ALTER DATABASE "+database.QuoteName(d.Name)+sqldump.CharacterSet(d.Collation))
		finish = append(finish, database.DropDatabase(database.BusyName(d.Name)))
	}
	if err := s.Exec(ctx, statements...); err != nil {
		return nil, "", err
	}
	restore, _, err := sqldump.AllowPacket(ctx, s, sqldump.MaxStatement)
	if err != nil {
		return nil, "", err
	}
	defer restore()
	for err == nil && in.more() {
		if in.Database == "" {
			err = s.RunClient(ctx, s.AsAdmin(ctx, database.ClientProgram, database.BatchOptions()...), in.feed)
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
	loader, create := s.NewLoader(database.ReplicaUser, l.Database, database.Nobody)
	account := database.AccountName(loader.User, s.From[0])
	create = append(create, "GRANT READ_ONLY ADMIN, BINLOG ADMIN ON *.* TO "+account) // to write to a replica, and not to its log
	if l.Definer != "" {
		create = append(create, "GRANT SET USER ON *.* TO "+account)
	}
	for _, on := range in.Readable {
		create = append(create, "GRANT SELECT, EXECUTE ON "+on+" TO "+account)
	}
	defer func() { _ = s.ExecLocally(context.WithoutCancel(ctx), loader.Retire(false)...) }() // nobody knows its password anyway
	err := s.ExecLocally(ctx, create...)
	if err == nil && l.Definer == "" {
		err = loader.Run(ctx, in.feed)
	} else if err == nil {
		var failed []*database.SQLError
		failed, err = loader.RunAll(ctx, in.feed)
		if i := slices.IndexFunc(failed, func(e *database.SQLError) bool { return !e.Stale() && !(l.Views && e.Denied()) }); i >= 0 {
			err = failed[i]
		}
	}
	if err != nil {
		return fault.Errorf("%w (in database %s)", err, l.Database)
	}
	return nil
}

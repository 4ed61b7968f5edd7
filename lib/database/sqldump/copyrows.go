package sqldump

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// This file dumps a database of which mariadb-dump would change something; see table.needsOwnRows. That program then
// writes only the definitions. The rows are read in one transaction, while a second session locks and reads the tables
// that have no transactions.

// Limits of that lock, which holds up the site's writes to these tables.
const (
	lockWait = 3 * time.Second  // for a write that is running
	lockTime = 10 * time.Second // then it ends after the current table
	lockSize = 256 << 20        // bytes of rows; larger tables are not locked
)

// exactMark is the statement by which a dump says that its values are exact.
const exactMark = "SET @iwx_exact_rows = 1"

// scope is the part of a database that a dump covers.
type scope struct {
	name    string
	ignored []string // tables and views
	only    string   // just this table, with its triggers; "" for the whole database
}

func (c scope) covers(t *table) bool {
	return !slices.Contains(c.ignored, t.name) && (c.only == "" || c.only == t.name)
}

// options returns the options of mariadb-dump that go before the name of the database.
func (c scope) options() []string {
	if c.only != "" {
		return []string{"--skip-routines", "--skip-events"}
	}
	return IgnoreTables(c.name, c.ignored)
}

// Write writes a dump of a database without some tables or views.
func Write(ctx context.Context, s *database.Server, to io.Writer, name string, ignored []string) error {
	_, err := dumpScope(ctx, s, nil, to, scope{name: name, ignored: ignored})
	return err
}

// dumpScope writes a dump, and returns its position if those are being recorded.
func dumpScope(ctx context.Context, s *database.Server, positions *recorder, to io.Writer, c scope) (Position, error) {
	all, err := describeTables(ctx, s, c.name)
	if err != nil {
		return Position{}, err
	}
	tables := lists.Filter(all[c.name], c.covers)
	args := append(c.options(), "--", c.name)
	if !slices.ContainsFunc(tables, (*table).needsOwnRows) {
		if c.only != "" {
			args = append(args, c.only)
		}
		return dumpWithPosition(ctx, s, positions, to, s.Patience, c.name, args...)
	}

	r := &rowCopier{server: s, name: c.name, positions: positions, loose: lists.Filter(tables, (*table).needsLock)}
	others := slices.DeleteFunc(tables, (*table).needsLock)
	for _, t := range slices.Concat(r.loose, others) { // mariadb-dump keeps this order, so the lock can end early.
		args = append(args, t.name)
		if t.hasRows() {
			r.tables = append(r.tables, t)
		}
	}
	var definitions bytes.Buffer
	if err := RunDumper(ctx, s, &definitions, s.Patience, c.name, append([]string{"--no-data"}, args...)...); err != nil {
		return Position{}, err
	}
	r.definitions = definitions.Bytes()
	err = watchStalls(ctx, s, to, s.Patience, c.name, r.copy)
	return r.position, err
}

// A rowCopier writes the definitions of a database with the rows in between.
type rowCopier struct {
	server      *database.Server
	name        string
	positions   *recorder
	definitions []byte   // the output of mariadb-dump --no-data
	tables      []*table // that have rows, in the order of definitions
	loose       []*table // those that need the lock

	out      *bufio.Writer
	locker   *dialogue // nil without the lock
	lockEnds <-chan time.Time
	current  string // the table that is being read
	position Position
}

// copy writes the dump. If the lock cannot be had, it does without, and the dump says so.
func (r *rowCopier) copy(ctx context.Context, to io.Writer) error {
	const lockTimeout = "1205"
	r.out = bufio.NewWriterSize(to, 1<<16)
	transaction := func() error { return converse(ctx, r.server, r.name, r.copyInTransaction) }
	if len(r.loose) == 0 {
		return r.blame(transaction())
	}
	began := false
	err := converse(ctx, r.server, r.name, func(d *dialogue) error {
		if err := r.lock(d); err != nil {
			return err
		}
		began = true
		return transaction()
	})
	if !began && database.ErrorNumber(err) == lockTimeout {
		err = transaction()
	}
	return r.blame(err)
}

// blame adds the table to an error of the server, as mariadb-dump does; see changedTable.
func (r *rowCopier) blame(err error) error {
	if e, is := errors.AsType[*database.SQLError](err); is && r.current != "" {
		e.Text += " when dumping table " + database.QuoteName(r.current)
	}
	return err
}

// lock keeps the tables without transactions from changing, unless they are too large.
func (r *rowCopier) lock(d *dialogue) error {
	names := lists.Join(r.loose, ", ", func(t *table) string { return database.QuoteText(t.name) })
	isSmall, err := d.value(fmt.Sprintf("SELECT COALESCE(SUM(data_length), 0) <= %d FROM information_schema.tables WHERE table_schema = %s AND table_name IN (%s)",
		lockSize, database.QuoteText(r.name), names))
	if err != nil || isSmall != "1" {
		return err
	}
	locks := lists.Join(r.loose, ", ", func(t *table) string { return database.QuoteName(t.name) + " READ" })
	if err := d.run(fmt.Sprintf("SET lock_wait_timeout = %.0f; LOCK TABLES %s", lockWait.Seconds(), locks)); err != nil {
		return err
	}
	r.locker, r.lockEnds = d, time.After(lockTime)
	return nil
}

// beginSnapshot starts a transaction that sees all tables as of one moment.
const beginSnapshot = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; START TRANSACTION WITH CONSISTENT SNAPSHOT; " +
	"SAVEPOINT start"

// copyInTransaction writes the whole dump.
func (r *rowCopier) copyInTransaction(d *dialogue) error {
	if err := d.run(beginSnapshot); err != nil {
		return err
	}
	if err := r.readPosition(d); err != nil {
		return err
	}
	rest, err := r.copyTables(d, func(st *Statement) (*table, error) {
		if !st.creates || len(r.tables) == 0 || st.table != r.tables[0].name {
			return nil, nil
		}
		next := r.tables[0]
		r.tables = r.tables[1:]
		return next, nil
	})
	if err != nil {
		return err
	}
	if len(r.tables) > 0 {
		return fault.Errorf("%s has left out the definition of table %s", database.DumpProgram, r.tables[0].name)
	}
	if err := r.unlock(); err != nil {
		return err
	}
	if r.positions != nil {
		r.position.At = r.server.Now()
	}
	_, _ = r.out.Write(rest) // Flush has the error.
	return r.out.Flush()
}

// copyTables writes the definitions up to the last table with rows, and returns the rest. tableOf returns the table that
// a statement creates, if its rows are to follow.
func (r *rowCopier) copyTables(d *dialogue, tableOf func(*Statement) (*table, error)) (rest []byte, err error) {
	var created *table // by the last statement
	var create []byte
	var done int64
	_, err = Scan(bytes.NewReader(r.definitions), func(st *Statement) (err error) {
		if created == nil {
			create = append(create[:0], st.Text...)
			created, err = tableOf(st)
			return err
		}
		// This statement restores the character set, so the rows can follow.
		err = r.copyTable(d, created, r.definitions[done:st.end], create)
		created, done = nil, st.end
		return err
	})
	return r.definitions[done:], err
}

// readPosition notes where the transaction belongs in the binary logs, if positions are being recorded.
func (r *rowCopier) readPosition(d *dialogue) error {
	if r.positions == nil {
		return nil
	}
	log, offset, err := snapshotOffset(d)
	if err != nil {
		return err
	}
	r.position = Position{Log: log, Offset: offset, Origin: OriginOf(filepath.Join(r.positions.logs, log))}
	return nil
}

// snapshotOffset returns the binary log and the offset in it at which the dialogue's transaction began.
func snapshotOffset(d *dialogue) (log string, offset int64, err error) {
	err = d.query("SHOW STATUS LIKE 'binlog_snapshot_%'", func(row []byte) (err error) {
		switch name, value, _ := strings.Cut(string(row), "\t"); name {
		case "Binlog_snapshot_file":
			log = value
		case "Binlog_snapshot_position":
			offset, err = strconv.ParseInt(value, 10, 64)
		}
		return err
	})
	return log, offset, err
}

func (r *rowCopier) isLockOverdue() bool {
	select {
	case <-r.lockEnds:
		return true
	default:
		return false
	}
}

func (r *rowCopier) unlock() error {
	if r.locker == nil {
		return nil
	}
	err := r.locker.run("UNLOCK TABLES")
	r.locker = nil
	return err
}

// copyTable writes the part of the definitions that ends with the statement create, and then the table's rows.
func (r *rowCopier) copyTable(d *dialogue, t *table, definitions, create []byte) error {
	r.current = t.name
	if !t.needsLock() || r.isLockOverdue() {
		if err := r.unlock(); err != nil {
			return err
		}
	}
	reader := d
	if r.locker != nil { // Any other session would have to wait behind the writers that wait for the lock.
		reader = r.locker
	}
	exact, err := exactDefinition(reader, t, create)
	if err != nil {
		return err
	}
	_, _ = r.out.Write(bytes.Replace(definitions, create, exact, 1)) // A bufio.Writer keeps its error.
	fmt.Fprintf(r.out, "\n%s;\n", exactMark)
	if t.needsLock() && r.locker == nil {
		r.note(t, "has no transactions and was too large or too busy to be locked, so it may not match the other tables")
	}
	fmt.Fprintf(r.out, "/*!40000 ALTER TABLE %s DISABLE KEYS */;\n", database.QuoteName(t.name))
	if err := r.copyRows(reader, t); err != nil {
		return err
	}
	fmt.Fprintf(r.out, "/*!40000 ALTER TABLE %s ENABLE KEYS */;\n", database.QuoteName(t.name))
	return d.run("ROLLBACK TO SAVEPOINT start") // The site may now alter the table.
}

func (r *rowCopier) note(t *table, text string) {
	fmt.Fprintf(r.out, "%stable %q %s\n", notePrefix, t.name, text)
}

// copyRows writes the rows of a table, with the history of one that is system-versioned.
func (r *rowCopier) copyRows(d *dialogue, t *table) error {
	name := database.QuoteName(t.name)
	start, end := column{name: "row_start", dataType: "timestamp"}, column{name: "row_end", dataType: "timestamp"}
	var stored []column
	for _, c := range t.columns {
		switch c.generation {
		case "NULL", "":
			stored = append(stored, c)
		case "ROW START":
			start = c
		case "ROW END":
			end = c
		}
	}
	if !t.isVersioned() {
		return writeInserts(d, r.out, t, stored, name)
	}
	loadsHistory, err := d.value("SELECT COUNT(*) FROM information_schema.global_variables " +
		"WHERE variable_name = 'system_versioning_insert_history' AND @@secure_timestamp = 'NO'")
	if err != nil {
		return err
	}
	if loadsHistory != "1" || start.dataType != "timestamp" {
		r.note(t, "has no history in the dump, because MariaDB could not load that again")
		return writeInserts(d, r.out, t, stored, name)
	}

	// Current rows get no end, since the value that stands for that differs between versions of MariaDB.
	fmt.Fprint(r.out, "/*M!101100 SET system_versioning_insert_history = 1 */;\n")
	if err := writeInserts(d, r.out, t, append(stored, start), name); err != nil {
		return err
	}
	history := name + " FOR SYSTEM_TIME ALL WHERE " + database.QuoteName(end.name) + " < NOW() + INTERVAL 1 YEAR"
	if err := writeInserts(d, r.out, t, append(stored, start, end), history); err != nil {
		return err
	}
	fmt.Fprint(r.out, "/*M!101100 SET system_versioning_insert_history = 0 */;\n")
	return nil
}

package sqldump

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
)

// Source is a dump file that was read once and found complete, or some tables of it.
type Source struct {
	file *os.File
	time time.Time
	Size int64
	only []string       // the tables to load; nil for everything
	own  *regexp.Regexp // see ownQualifier

	mysql       bool // it was made on MySQL
	notes       []string
	recorded    []Program // see definers.go
	Collation   string    // of the database; dumps of earlier versions have none
	longest     int       // statement, in bytes
	programs    bool      // it has views or stored programs
	disabled    bool      // it has an event that is disabled
	foreignKeys bool
	sequences   bool     // a column's default comes from one
	References  []string // the other databases that foreign keys lead to
	Loose       []string // the tables that may have changed during the dump
	Exact       bool     // it has not rounded FLOAT values, as those of earlier versions have
}

// OpenSource opens a dump of the database name, and checks that it is complete and has the tables only.
func OpenSource(path, name string, only []string) (_ *Source, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			f.Close()
		}
	}()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	d := &Source{file: f, time: info.ModTime(), Size: info.Size(), own: ownQualifier(name), mysql: fromMySQL(f)}
	if len(only) > 0 {
		d.only = only
	}
	var tables, sequences []string
	scanned, err := scan(f, func(st *Statement) error {
		if st.creates {
			if tables = append(tables, st.table); !bytes.Contains(st.Text, []byte("\n) ENGINE=InnoDB")) {
				d.Loose = append(d.Loose, st.table)
			}
			if HasPrefix(st.Text, "CREATE SEQUENCE ") {
				sequences = append(sequences, st.table)
			}
			for _, m := range outsideKey().FindAllSubmatch(st.Text, -1) {
				d.References = append(d.References, UnquoteName(m[2]))
			}
		}
		if name, ok := bytes.CutPrefix(st.Text, []byte(SetCollation)); ok {
			d.Collation = string(name)
		}
		d.Exact = d.Exact || string(st.Text) == exactMark
		if d.wants(st) {
			d.longest = max(d.longest, len(st.Text))
			d.disabled = d.disabled || st.Role == programPart && disabledEvent().Match(st.Text)
			d.programs = d.programs || st.Role == programPart
			d.foreignKeys = d.foreignKeys || st.creates && bytes.Contains(st.Text, []byte(" FOREIGN KEY "))
			d.sequences = d.sequences || st.creates && usesSequence(st.Text)
		}
		return nil
	})
	if err == nil && scanned.record != nil {
		err = json.Unmarshal(scanned.record, &d.recorded)
	}
	if err != nil {
		return nil, fault.Errorf("the dump of database %s is damaged: %w", name, err)
	}
	d.notes = scanned.notes
	if d.Exact && d.notes == nil { // Its tables without transactions were locked.
		d.Loose = sequences
	}
	for _, table := range only {
		if !slices.Contains(tables, table) {
			return nil, fault.Hint(fault.New(fault.Failed, "the dump of database %s from %s has no table %.100q", name, d.time.Local().Format(time.DateTime), table),
				"its tables are: %s\nif that one was dropped before, use an older snapshot: --at TIME", cmp.Or(human.JoinAtMost(tables, 30), "none"))
		}
	}
	return d, nil
}

var sequenceCall = input.Pattern(`(?i)(\b(?:next|last|set)val\()` + OrText)

// usesSequence reports whether a CREATE TABLE statement takes a default from a sequence. Such a table cannot be filled
// under LOCK TABLES, which locks the sequence out.
func usesSequence(create []byte) bool {
	for _, m := range sequenceCall().FindAllSubmatch(create, -1) {
		if m[1] != nil {
			return true
		}
	}
	return false
}

var disabledEvent = input.Pattern(` ON COMPLETION (NOT )?PRESERVE DISABLE `)

// readStart returns the beginning of a dump, with its header.
func readStart(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, 4<<10))
}

// CheckDumpOf fails if the header of a dump names another database than the site's.
func CheckDumpOf(of *site.Database, path string) error {
	start, err := readStart(path)
	if err != nil {
		return err
	}
	load := "iwx-database load " + of.Site.Domain + " " + of.Name + " " + path + " --replace"
	if !utf8.Valid(start[:min(len(start), 4)]) || HasPrefix(start, "PK\x03", "BZh") {
		return fault.Hint(fault.New(fault.Failed, "%s is compressed, so it is not one of iwx's dumps", path), "%s", load)
	}
	for line := range bytes.Lines(start) {
		if m := titleComment().FindSubmatch(line); m != nil && string(m[1]) != of.Name {
			return fault.Hint(fault.New(fault.Failed, "%s is a dump of database %s, not %s", path, m[1], of.Name), "if you mean to copy that data: %s", load)
		}
	}
	return nil
}

// SetCollation begins the statement in which a dump records the collation of its database.
const SetCollation = "ALTER DATABASE COLLATE "

func (d *Source) Close() { d.file.Close() }

// wants reports whether a statement belongs to the tables that are to be loaded.
func (d *Source) wants(st *Statement) bool {
	return d.only == nil || st.Role == SettingRole || slices.Contains(d.only, st.table)
}

// feed returns a function that writes the wanted statements as edit returns them; nil leaves one out. It
// translates a dump from the other kind of server.
func (d *Source) feed(target database.Dialect, edit func(*Statement) []byte) func(io.Writer) error {
	return func(to io.Writer) error {
		w := bufio.NewWriterSize(to, 1<<16)
		unique := rand.Text()[:12] // no stored program contains this delimiter
		_, err := Scan(io.NewSectionReader(d.file, 0, d.Size), func(st *Statement) error {
			if !d.wants(st) {
				return nil
			}
			text := edit(st)
			if d.mysql != target.Mysql && text != nil && !HasPrefix(text, "INSERT ") {
				text = translate(text, target.Version)
			}
			switch {
			case text == nil:
				return nil
			case st.Role == programPart:
				return WriteStatement(w, text, "$$"+unique)
			default:
				return WriteStatement(w, text, ";")
			}
		})
		return cmp.Or(err, w.Flush())
	}
}

// AllowPacket lets new sessions send a statement of size bytes, until restore is called: a row grows to twice its
// size in a dump, and a session cannot raise its own limit. If the administrator may not raise it either, loading
// fails with the right hint. version is that of the server.
func AllowPacket(ctx context.Context, s *database.Server, size int) (restore func(), version string, err error) {
	rows, err := s.Query(ctx, "SELECT @@global.max_allowed_packet, @@version")
	limit, version, _ := strings.Cut(strings.Join(rows, ""), "\t")
	restore = func() {}
	if n, _ := strconv.Atoi(limit); err == nil && size+1024 > n {
		if _, err := s.Query(ctx, "SET GLOBAL max_allowed_packet = "+strconv.Itoa(MaxStatement)); err == nil {
			restore = func() { _, _ = s.Query(context.WithoutCancel(ctx), "SET GLOBAL max_allowed_packet = "+limit) }
		}
	}
	return restore, version, err
}

// LoadTables creates and fills the tables of a dump in the session's database.
func LoadTables(ctx context.Context, l *database.Session, d *Source) error {
	restore, version, err := AllowPacket(ctx, l.Server, d.longest)
	if err != nil {
		return err
	}
	defer restore()
	revoke, err := lendReferences(ctx, l, d.References)
	if err != nil {
		return err
	}
	defer revoke()
	var generated generatedColumns
	return l.Run(ctx, d.feed(l.Server.Dialect, func(st *Statement) []byte {
		switch {
		case st.creates:
			generated = findGenerated(st.Text)
			return d.own.ReplaceAll(st.Text, []byte("$1$2$3"))
		case d.sequences && HasPrefix(st.Text, "LOCK TABLES "): // it would lock the sequence out
		case generated.some && database.IsMySQL(version) && HasPrefix(st.Text, "INSERT "):
			return generated.withDefaults(st.Text)
		case st.Role == SettingRole:
			return withDumpMode(st.Text)
		case st.Role == tablePart:
			return st.Text
		}
		return nil
	}))
}

// LoadPrograms creates the views, triggers, routines and events of a dump in the session's database, and returns the
// errors of those that it could not create. With inert, events are disabled.
func LoadPrograms(ctx context.Context, l *database.Session, d *Source, inert bool) ([]*database.SQLError, error) {
	if !d.programs {
		return nil, nil
	}
	return l.RunAll(ctx, d.feed(l.Server.Dialect, func(st *Statement) []byte {
		switch st.Role {
		case SettingRole:
			return st.Text
		case programPart:
			return portable(st.Text, d.own, inert)
		case collation:
			if m := collationName().FindSubmatch(st.Text); m != nil {
				return append([]byte(SetCollation), m[1]...)
			}
		}
		return nil
	}))
}

// loadInert loads a dump into a database that no site uses, so its events are disabled. The errors are those of
// LoadPrograms.
func loadInert(ctx context.Context, l *database.Session, d *Source) ([]*database.SQLError, error) {
	if err := LoadTables(ctx, l, d); err != nil {
		return nil, err
	}
	return LoadPrograms(ctx, l, d, true)
}

// firstFault returns the first error of loadInert that shows a fault in the dump. A view that reads another database
// is none: only the loader may not create it.
func firstFault(failed []*database.SQLError) error {
	for _, e := range failed {
		if !e.Denied() && !e.Stale() {
			return e
		}
	}
	return nil
}

// CharacterSet returns the clause that gives a database a collation, or the default of new databases.
func CharacterSet(collation string) string {
	if collation == "" {
		return " CHARACTER SET utf8mb4"
	}
	return " COLLATE " + database.QuoteName(collation)
}

// RecreateStatements returns the statements that make name an empty database.
func RecreateStatements(name, collation string) []string {
	return []string{database.DropDatabase(name), "CREATE DATABASE " + database.QuoteName(name) + CharacterSet(collation)}
}

package database

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
)

// source is a dump file that was read once and found complete, or some tables of it.
type source struct {
	file *os.File
	time time.Time
	size int64
	only []string       // the tables to load; nil for everything
	own  *regexp.Regexp // see ownQualifier

	mysql       bool // it was made on MySQL
	notes       []string
	collation   string // of the database; dumps of earlier versions have none
	longest     int    // statement, in bytes
	programs    bool   // it has views or stored programs
	disabled    bool   // it has an event that is disabled
	foreignKeys bool
	sequences   bool     // a column's default comes from one
	references  []string // the other databases that foreign keys lead to
	loose       []string // the tables that are not InnoDB
}

// openSource opens a dump of the database name, and checks that it is complete and has the tables only.
func openSource(path, name string, only []string) (_ *source, err error) {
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
	d := &source{file: f, time: info.ModTime(), size: info.Size(), own: ownQualifier(name), mysql: fromMySQL(f)}
	if len(only) > 0 {
		d.only = only
	}
	var tables []string
	d.notes, err = scan(f, func(st *statement) error {
		if st.creates {
			if tables = append(tables, st.table); !bytes.Contains(st.text, []byte("\n) ENGINE=InnoDB")) {
				d.loose = append(d.loose, st.table)
			}
			for _, m := range outsideKey().FindAllSubmatch(st.text, -1) {
				d.references = append(d.references, unquoteName(m[2]))
			}
		}
		if name, ok := bytes.CutPrefix(st.text, []byte(setCollation)); ok {
			d.collation = string(name)
		}
		if d.wants(st) {
			d.longest = max(d.longest, len(st.text))
			d.disabled = d.disabled || st.role == programPart && disabledEvent().Match(st.text)
			d.programs = d.programs || st.role == programPart
			d.foreignKeys = d.foreignKeys || st.creates && bytes.Contains(st.text, []byte(" FOREIGN KEY "))
			d.sequences = d.sequences || st.creates && len(d.own.ReplaceAll(st.text, []byte("$1$2$3"))) != len(st.text)
		}
		return nil
	})
	if err != nil {
		return nil, fault.Errorf("the dump of database %s is damaged: %w", name, err)
	}
	for _, table := range only {
		if !slices.Contains(tables, table) {
			return nil, fault.Hint(fault.New(fault.Failed, "the dump of database %s from %s has no table %.100q", name, d.time.Local().Format(time.DateTime), table),
				"its tables are: %s\nif that one was dropped before, use an older snapshot: --at TIME", cmp.Or(human.JoinAtMost(tables, 30), "none"))
		}
	}
	return d, nil
}

var disabledEvent = input.Pattern(` ON COMPLETION (NOT )?PRESERVE DISABLE `)

// CheckDumpOf fails if the header of a dump names another database than the site's.
func CheckDumpOf(of *site.Database, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	start, _ := io.ReadAll(io.LimitReader(f, 4<<10)) // openSource reports an error.
	load := "iwx-database load " + of.Site.Domain + " " + of.Name + " " + path + " --replace"
	if !utf8.Valid(start[:min(len(start), 4)]) || hasPrefix(start, "PK\x03", "BZh") {
		return fault.Hint(fault.New(fault.Failed, "%s is compressed, so it is not one of iwx's dumps", path), "%s", load)
	}
	for line := range bytes.Lines(start) {
		if m := titleComment().FindSubmatch(line); m != nil && string(m[1]) != of.Name {
			return fault.Hint(fault.New(fault.Failed, "%s is a dump of database %s, not %s", path, m[1], of.Name), "if you mean to copy that data: %s", load)
		}
	}
	return nil
}

// setCollation begins the statement in which a dump records the collation of its database.
const setCollation = "ALTER DATABASE COLLATE "

func (d *source) close() { d.file.Close() }

// wants reports whether a statement belongs to the tables that are to be loaded.
func (d *source) wants(st *statement) bool {
	return d.only == nil || st.role == setting || slices.Contains(d.only, st.table)
}

// feed returns a function that writes the wanted statements as edit returns them; nil leaves one out. It
// translates a dump from the other kind of server.
func (d *source) feed(target dialect, edit func(*statement) []byte) func(io.Writer) error {
	return func(to io.Writer) error {
		w := bufio.NewWriterSize(to, 1<<16)
		unique := rand.Text()[:12] // no stored program contains this delimiter
		_, err := scan(io.NewSectionReader(d.file, 0, d.size), func(st *statement) error {
			if !d.wants(st) {
				return nil
			}
			text := edit(st)
			if d.mysql != target.mysql && text != nil && !hasPrefix(text, "INSERT ") {
				text = translate(text, target.version)
			}
			switch {
			case text == nil:
				return nil
			case st.role == programPart:
				return writeStatement(w, text, "$$"+unique)
			default:
				return writeStatement(w, text, ";")
			}
		})
		return cmp.Or(err, w.Flush())
	}
}

// allowPacket lets new sessions send a statement of size bytes, until restore is called: a row grows to twice its
// size in a dump, and a session cannot raise its own limit. If the administrator may not raise it either, loading
// fails with the right hint. version is that of the server.
func (s *Server) allowPacket(ctx context.Context, size int) (restore func(), version string, err error) {
	rows, err := s.query(ctx, "SELECT @@global.max_allowed_packet, @@version")
	limit, version, _ := strings.Cut(strings.Join(rows, ""), "\t")
	restore = func() {}
	if n, _ := strconv.Atoi(limit); err == nil && size+1024 > n {
		if _, err := s.query(ctx, "SET GLOBAL max_allowed_packet = "+strconv.Itoa(maxStatement)); err == nil {
			restore = func() { _, _ = s.query(context.WithoutCancel(ctx), "SET GLOBAL max_allowed_packet = "+limit) }
		}
	}
	return restore, version, err
}

func isMySQL(version string) bool { return !strings.Contains(version, "MariaDB") }

// loadTables creates and fills the tables of a dump in the session's database.
func (l *session) loadTables(ctx context.Context, d *source) error {
	restore, version, err := l.server.allowPacket(ctx, d.longest)
	if err != nil {
		return err
	}
	defer restore()
	revoke, err := l.lendReferences(ctx, d.references)
	if err != nil {
		return err
	}
	defer revoke()
	var generated generatedColumns
	return l.run(ctx, d.feed(l.server.dialect, func(st *statement) []byte {
		switch {
		case st.creates:
			generated = findGenerated(st.text)
			return d.own.ReplaceAll(st.text, []byte("$1$2$3"))
		case d.sequences && hasPrefix(st.text, "LOCK TABLES "): // it would lock the sequence out
		case generated.some && isMySQL(version) && hasPrefix(st.text, "INSERT "):
			return generated.withDefaults(st.text)
		case st.role == tablePart || st.role == setting:
			return st.text
		}
		return nil
	}))
}

// loadPrograms creates the views, triggers, routines and events of a dump in the session's database, and returns the
// errors of those that it could not create. With inert, events are disabled.
func (l *session) loadPrograms(ctx context.Context, d *source, inert bool) ([]*sqlError, error) {
	if !d.programs {
		return nil, nil
	}
	return l.runAll(ctx, d.feed(l.server.dialect, func(st *statement) []byte {
		switch st.role {
		case setting:
			return st.text
		case programPart:
			return portable(st.text, d.own, inert)
		case collation:
			if m := collationName().FindSubmatch(st.text); m != nil {
				return append([]byte(setCollation), m[1]...)
			}
		}
		return nil
	}))
}

// loadInert loads a dump into a database that no site uses, so its events are disabled. The errors are those of
// loadPrograms.
func (l *session) loadInert(ctx context.Context, d *source) ([]*sqlError, error) {
	if err := l.loadTables(ctx, d); err != nil {
		return nil, err
	}
	return l.loadPrograms(ctx, d, true)
}

// firstFault returns the first error of loadInert that shows a fault in the dump. A view that reads another database
// is none: only the loader may not create it.
func firstFault(failed []*sqlError) error {
	for _, e := range failed {
		if !e.denied() && !e.stale() {
			return e
		}
	}
	return nil
}

// characterSet returns the clause that gives a database a collation, or the default of new databases.
func characterSet(collation string) string {
	if collation == "" {
		return " CHARACTER SET utf8mb4"
	}
	return " COLLATE " + quoteName(collation)
}

// recreate returns the statements that make name an empty database.
func recreate(name, collation string) []string {
	return []string{dropDatabase(name), "CREATE DATABASE " + quoteName(name) + characterSet(collation)}
}

func dropDatabase(name string) string { return "DROP DATABASE IF EXISTS " + quoteName(name) }

package database

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// This file loads dumps that iwx has not made: those of mysqldump, mariadb-dump or phpMyAdmin on any other server.
// Security does not depend on how it reads them, since they run in a session.

// Foreign is a dump from elsewhere.
type Foreign struct {
	File      *os.File // SQL, perhaps compressed with gzip
	Of        string   // the only database that it may name; "" for any one
	Replace   bool     // empty the database first
	Collation string   // of the emptied database; "" for the default
}

// Load runs a dump in the database of a site, as its customer. If the database has tables, Load dumps it first,
// returns the path of that dump, and restores it after a failure.
func (s *Server) Load(ctx context.Context, of *site.Site, dump Foreign, now time.Time) (kept string, err error) {
	ctx, cancel := fault.WithTimeout(ctx, dumpLimit, s.String())
	defer cancel()
	unlock, err := s.lock(of)
	if err != nil {
		return "", err
	}
	defer unlock()
	c, err := s.Read(ctx, of.Database)
	if err != nil {
		return "", err
	}
	if c.Has(of.Database) {
		kept = s.keptPath(of, &now, c)
		left, err := s.dumpTo(ctx, kept, of.Database, c.collations[of.Database])
		if err == nil && left.tables != nil {
			err = fault.Hint(fault.Errorf("table %s: %w", left.tables[0], left.cause), "repair or drop that table first")
		}
		if err != nil {
			return "", fault.Errorf("cannot back up the current data, so database %s is unchanged: %w", of.Database, err)
		}
	}
	if err = s.loadForeign(ctx, of, dump); err == nil {
		return kept, nil
	}
	if undoErr := s.Revert(context.WithoutCancel(ctx), of, kept); undoErr != nil {
		return "", fault.Hint(fault.Errorf("database %s is only partially loaded: %w", of.Database, errors.Join(err, undoErr)), "its previous state is in %s", cmp.Or(kept, "no dump: it was empty"))
	}
	return "", fault.Errorf("the dump failed to load, so database %s is unchanged: %w", of.Database, err)
}

// Revert undoes a Load that has returned kept, and deletes that file.
func (s *Server) Revert(ctx context.Context, of *site.Site, kept string) error {
	if kept == "" {
		return s.exec(ctx, append(recreate(of.Database, ""), dropDatabase(busyName(of.Database)))...)
	}
	f, err := os.Open(kept)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := s.loadForeign(ctx, of, Foreign{File: f, Replace: true}); err != nil {
		return err
	}
	return os.Remove(kept)
}

func (s *Server) loadForeign(ctx context.Context, of *site.Site, dump Foreign) error {
	in := bufio.NewReaderSize(dump.File, lineBuffer)
	size := maxStatement
	if magic, _ := in.Peek(2); string(magic) == "\x1f\x8b" {
		unzipped, err := gzip.NewReader(in)
		if err != nil {
			return err
		}
		in = bufio.NewReaderSize(unzipped, lineBuffer)
	} else if info, err := dump.File.Stat(); err == nil && info.Mode().IsRegular() {
		size = int(min(info.Size(), maxStatement))
	}
	if err := checkText(in); err != nil {
		return err
	}
	restore, version, err := s.allowPacket(ctx, size)
	if err != nil {
		return err
	}
	defer restore()

	filter := &foreignFilter{name: dump.Of, version: version, delimiter: ";"}
	prepare, finish := []string{markBusy(of.Database)}, []string{dropDatabase(busyName(of.Database))}
	if dump.Replace {
		prepare = append(prepare, recreate(of.Database, string(filter.collations([]byte(dump.Collation))))...)
	}
	owner, err := s.customer(ctx, of)
	if err != nil {
		return err
	}
	if owner == nil {
		var create []string
		owner, create = s.loader(of.Database, of.Database, of.UID)
		prepare, finish = append(prepare, create...), append(finish, owner.retire(true)...)
	}
	if err := s.exec(ctx, prepare...); err != nil {
		return err
	}
	if err := owner.run(ctx, func(to io.Writer) error { return filter.copy(to, in) }); err != nil {
		return cmp.Or(filter.fault, err)
	}
	return s.exec(ctx, finish...)
}

// checkText fails if a dump has to be unpacked or converted first.
func checkText(in *bufio.Reader) error {
	head, _ := in.Peek(4)
	if hasPrefix(head, "\xff\xfe", "\xfe\xff") {
		return fault.Hint(fault.Errorf("it is encoded in UTF-16"), "PowerShell's > does that, and can damage the data; dump it again with mysqldump --result-file=FILE")
	}
	for magic, format := range map[string]string{"PK\x03\x04": "zip", "BZh": "bzip2", "\xfd7zX": "xz", "\x28\xb5\x2f\xfd": "zstd"} {
		if hasPrefix(head, magic) {
			return fault.Hint(fault.Errorf("it is compressed with %s", format), "unpack it first; only gzip is supported")
		}
	}
	return nil
}

// lineBuffer is the length of the longest line that foreignFilter edits. Only data has longer ones.
const lineBuffer = 1 << 20

// foreignFilter removes from a dump what ties it to its old server.
type foreignFilter struct {
	name    string // of the dumped database; "" until the dump names it
	version string // of the server
	own     *regexp.Regexp

	delimiter string
	rows      rowScanner
	skipping  bool  // the rest of a statement
	fault     error // of the dump itself, which comes before the client's error about half a statement
}

var (
	dumpHeader    = input.Pattern(`^-- (MySQL|MariaDB) dump `)
	rowsStart     = input.Pattern(`(?i)^\s*(INSERT|REPLACE)\s`)
	delimiterLine = input.Pattern(`(?i)^\s*DELIMITER +(\S+)\s*$`)
	useLine       = input.Pattern(`(?i)^(?:/\*!\d+ )?USE +(` + backquoted + `|"[^"]*"|[\w-]+)\s*(?:$|[;$/|*#]|-- )`)
	databaseLine  = input.Pattern(`(?i)^(?:/\*!\d+ )?(?:CREATE|DROP) (?:DATABASE|SCHEMA)(?: /\*!\d+)?(?: IF (?:NOT )?EXISTS)?(?: ?\*/)? +(` + identifier + `)`)
	definition    = input.Pattern(`(?i)^\s*(/\*!|(CREATE|ALTER|DEFINER)\b)`)
	triggerHeader = input.Pattern(`(?i)'(?:[^'\\]|\\.)*'|\b((?:TRIGGER(?: IF EXISTS)?|(?:BEFORE|AFTER) +(?:INSERT|UPDATE|DELETE) +ON) +)(` + identifier + `)\.`) // or a string, to skip it
	alterDatabase = input.Pattern(`^ALTER DATABASE ` + backquoted)
	serverSetting = input.Pattern(`(?i)^SET (@@GLOBAL\.GTID_PURGED|@@SESSION\.SQL_LOG_BIN|@MYSQLDUMP_TEMP_LOG_BIN|GLOBAL gtid_slave_pos)`)
	anyDefiner    = input.Pattern(`(?i)\bDEFINER *= *(?:CURRENT_USER\(\)|` + identifier + `|'[^']*')(?:@(?:` + identifier + `|'[^']*'))?`)
	mysqlUnicode  = input.Pattern(`\butf8mb4_(?:[a-z_]+_)?0900_\w+`)
	mariaUnicode  = input.Pattern(`\butf8mb[34]_uca1400_\w+`)
	earlyMariaDB  = input.Pattern(`^10\.\d\.`) // 10.10 added uca1400
)

// copy writes the edited dump. It leaves rows alone, and fails if a dump of mysqldump lacks its last line.
func (f *foreignFilter) copy(to io.Writer, in *bufio.Reader) error {
	if mark, _ := in.Peek(3); string(mark) == "\ufeff" {
		_, _ = in.Discard(3)
	}
	w := bufio.NewWriterSize(to, 1<<16)
	unfinished, empty := false, true
	for start := true; ; {
		part, err := in.ReadSlice('\n')
		partial := errors.Is(err, bufio.ErrBufferFull)
		empty = empty && len(bytes.TrimSpace(part)) == 0
		if start && !partial && !f.isRows(part) {
			unfinished = dumpHeader().Match(part) || unfinished && !hasPrefix(part, trailer)
			part = f.edit(part)
		}
		if f.isRows(part) {
			f.rows.scan(part)
		}
		start = !partial
		switch {
		case f.fault != nil:
		case err != nil && !partial && !errors.Is(err, io.EOF):
			f.fault = fault.Errorf("it is truncated or damaged: %w", err)
		case errors.Is(err, io.EOF) && unfinished:
			f.fault = fault.Errorf("it is truncated: its last line is not %q", trailer)
		case errors.Is(err, io.EOF) && empty:
			f.fault = fault.Errorf("it is empty")
		}
		if f.fault != nil {
			return f.fault
		}
		if _, err := w.Write(part); err != nil {
			return err
		}
		if errors.Is(err, io.EOF) {
			return w.Flush()
		}
	}
}

// isRows reports whether a line begins or continues a statement with rows. Only stored programs need another delimiter.
func (f *foreignFilter) isRows(line []byte) bool {
	return f.rows.open || f.delimiter == ";" && rowsStart().Match(line)
}

// rowScanner finds the end of an INSERT statement, whose values may have lines that look like other statements.
type rowScanner struct {
	open    bool // the statement has not ended
	quote   byte // the mark that is open, '*' in a comment, or 0
	escaped bool // the last byte was a backslash in a string
}

// scan reads the next line, or part of one.
func (r *rowScanner) scan(text []byte) {
	for i, c := range text {
		switch {
		case r.escaped:
			r.escaped = false
		case r.quote == '*':
			if c == '/' && i > 0 && text[i-1] == '*' {
				r.quote = 0
			}
		case r.quote != 0:
			if r.escaped = c == '\\' && r.quote != '`'; c == r.quote {
				r.quote = 0
			}
		case c == '\'' || c == '"' || c == '`':
			r.quote = c
		case c == '/' && hasPrefix(text[i:], "/*"):
			r.quote = '*'
		case c == '#' || c == '-' && hasPrefix(text[i:], "-- "):
			return
		case c > ' ':
			r.open = c != ';'
		}
	}
	r.open = r.open || r.quote != 0
}

// edit returns what replaces a line. A line that is left out becomes empty, so the line numbers in errors stay right.
func (f *foreignFilter) edit(line []byte) []byte {
	if m := delimiterLine().FindSubmatch(line); m != nil {
		f.delimiter = string(m[1])
		return []byte("DELIMITER " + f.delimiter + "\n") // the client would take a carriage return as part of it
	}
	use := useLine().FindSubmatch(line)
	if m := append(databaseLine().FindSubmatch(line), use...); m != nil {
		name := strings.Trim(string(m[1]), "`\"")
		if f.name = cmp.Or(f.name, name); name != f.name {
			f.fault = fault.Hint(fault.Errorf("it names another database than %s: %.100q", f.name, name), "dump one database at a time")
		}
		f.skipping = true
	}
	if f.skipping || serverSetting().Match(line) {
		_, rest, ended := bytes.Cut(line, []byte(f.delimiter))
		f.skipping = !ended && use == nil // USE needs no delimiter
		switch rest = bytes.TrimLeft(rest, " \t"); {
		case !ended:
			return []byte("\n")
		case f.isRows(rest):
			return rest
		}
		return f.edit(rest)
	}
	if hasPrefix(line, `/*M!999999\-`, `/*!999999\-`) {
		return []byte("\n")
	}
	if f.own == nil && f.name != "" {
		f.own = ownQualifier(f.name)
	}
	if f.own != nil && bytes.Contains(line, []byte(quoteName(f.name)+".")) {
		line = f.own.ReplaceAll(line, []byte("$1$2$3"))
	}
	if definition().Match(line) {
		line = alterDatabase().ReplaceAll(anyDefiner().ReplaceAll(line, nil), []byte("ALTER DATABASE"))
	}
	return f.collations(f.unqualifyTrigger(line))
}

// unqualifyTrigger removes the dumped database from a trigger's header, which the server keeps as it was typed.
func (f *foreignFilter) unqualifyTrigger(line []byte) []byte {
	return triggerHeader().ReplaceAllFunc(line, func(header []byte) []byte {
		if m := triggerHeader().FindSubmatch(header); m[1] != nil && (f.name == "" || f.name == strings.Trim(string(m[2]), "`\"")) {
			return m[1]
		}
		return header
	})
}

// collations replaces the Unicode collations that the server may lack with the closest that every server has.
func (f *foreignFilter) collations(text []byte) []byte {
	closest := func(name []byte) []byte {
		charset, _, _ := strings.Cut(string(name), "_")
		if slices.ContainsFunc([]string{"_bin", "_cs", "_ks"}, func(end string) bool { return bytes.HasSuffix(name, []byte(end)) }) {
			return []byte(charset + "_bin")
		}
		return []byte(charset + "_unicode_520_ci")
	}
	if bytes.Contains(text, []byte("_0900_")) && !isMySQL(f.version) {
		text = mysqlUnicode().ReplaceAllFunc(text, closest)
	}
	if bytes.Contains(text, []byte("_uca1400_")) && (isMySQL(f.version) || earlyMariaDB().MatchString(f.version)) {
		text = mariaUnicode().ReplaceAllFunc(text, closest)
	}
	return text
}

// DumpTo writes a consistent dump of a site's database to a file, and returns the tables and views that it had to
// leave out because they are broken.
func (s *Server) DumpTo(ctx context.Context, of *site.Site, file string, c *Content) (broken []string, err error) {
	left, err := s.dumpTo(ctx, file, of.Database, c.collations[of.Database])
	return slices.Concat(left.tables, left.views), err
}

package sqldump

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// This file splits the output of mariadb-dump(1) into statements, so that tables can be loaded without the stored
// programs, or one by one. Security does not depend on it: whatever it returns runs in a session.

// role says what a statement of a dump is for.
type role int

const (
	SettingRole role = iota // sets variables of the session
	collation               // ALTER DATABASE, for the database itself or for the next stored program
	tablePart               // creates or fills a table or sequence, or is unknown
	programPart             // creates a view, trigger, routine or event
)

// Statement is one statement of a dump.
type Statement struct {
	Text      []byte // without the delimiter; valid until the next one is read
	Role      role
	table     string // the table whose part of the dump it is in, triggers included; "" for none
	creates   bool   // it is the CREATE statement of that table
	delimiter string
	end       int64 // the offset of the next line in the dump
}

// MaxStatement is the size of the largest statement that a server can be set to accept.
const MaxStatement = 1 << 30

const (
	backquoted = "`(?:[^`]|``)*`"
	identifier = `(?:` + backquoted + `|"(?:[^"]|"")*"|[\w$\x{80}-\x{10FFFF}]+)`
	trailer    = "-- Dump completed"
	notePrefix = "-- iwx: " // begins a comment that says what the dump lacks
)

var (
	tableStart   = input.Pattern("^(DROP (?:TABLE|SEQUENCE) IF EXISTS|CREATE (?:TABLE|SEQUENCE)) (" + backquoted + ")")
	settingStart = input.Pattern(`^(?i)(/\*M?!\d+ )?SET `)
	sectionEnd   = input.Pattern(`@OLD_TIME_ZONE|@save_time_zone`)
	programStart = input.Pattern(`^/\*M?!(50001 |\d+ DROP (TRIGGER|FUNCTION|PROCEDURE|PACKAGE|EVENT) )`)
	bodyStart    = input.Pattern(`^(/\*!\d+ )?CREATE\b`)
)

// scanner reads the statements of a dump.
type scanner struct {
	in        *bufio.Reader
	delimiter string
	current   Statement
	notes     []string
	record    []byte // of the programs, if no statement has followed it
	offset    int64  // of the next line
	completed bool   // the last line so far is the trailer
}

// Scan calls use for each statement of a dump, and returns the dump's notes. It fails if the dump does not end as
// mariadb-dump ends one.
func Scan(dump io.Reader, use func(*Statement) error) (notes []string, err error) {
	s, err := scan(dump, use)
	if err != nil {
		return nil, err
	}
	return s.notes, nil
}

// scan is Scan, and returns the scanner at the end of the dump.
func scan(dump io.Reader, use func(*Statement) error) (s *scanner, err error) {
	s = &scanner{in: bufio.NewReaderSize(dump, 1<<16), delimiter: ";"}
	for {
		if err = s.next(); errors.Is(err, io.EOF) && s.completed {
			return s, nil
		}
		if errors.Is(err, io.EOF) {
			return nil, fault.New(fault.Failed, "it is truncated or is not a dump: its last line is not %q", trailer)
		}
		if err == nil {
			err = use(&s.current)
		}
		if err != nil {
			return nil, err
		}
	}
}

// appendLine appends the next line to text.
func appendLine(in *bufio.Reader, text []byte) ([]byte, error) {
	for start := len(text); ; {
		part, err := in.ReadSlice('\n')
		switch text = append(text, part...); {
		case len(text) > MaxStatement:
			return nil, fault.New(fault.Failed, "it contains a statement larger than 1 GiB, which no server accepts")
		case errors.Is(err, io.EOF) && len(text) > start:
			return text, nil
		case !errors.Is(err, bufio.ErrBufferFull):
			return text, err
		}
	}
}

// next reads the next statement into s.current.
func (s *scanner) next() (err error) {
	text := s.current.Text
	for between := true; between; {
		if text, err = appendLine(s.in, text[:0]); err != nil {
			return err
		}
		s.offset += int64(len(text))
		line := bytes.TrimSpace(text)
		if len(line) > 0 {
			s.completed = bytes.HasPrefix(line, []byte(trailer))
		}
		if delimiter, ok := bytes.CutPrefix(line, []byte("DELIMITER ")); ok {
			s.delimiter = string(delimiter)
		} else if note, ok := bytes.CutPrefix(line, []byte(notePrefix)); ok {
			s.notes = append(s.notes, string(note))
		} else if record, ok := bytes.CutPrefix(line, []byte(recordPrefix)); ok {
			s.record = bytes.Clone(record)
		} else { // the two comments enable the client's sandbox mode
			between = len(line) == 0 || HasPrefix(line, "--", `/*M!999999\-`, `/*!999999\-`)
		}
	}
	s.record = nil // It was part of a program's text.

	// The body of a stored program is the customer's own text, with any quoting rules and any delimiters in it, so
	// its end is recognized by the line that follows. All other statements were written by the server.
	body := s.delimiter != ";" && bodyStart().Match(text)
	var quote byte
	for start := 0; ; {
		if !body {
			quote = openQuote(text[start:], quote)
		}
		if rest, ok := bytes.CutSuffix(bytes.TrimRight(text, " \r\n"), []byte(s.delimiter)); ok && quote == 0 {
			if following, _ := s.in.Peek(20); !body || HasPrefix(following, "DELIMITER ;", "/*!50003 SET ", "ALTER DATABASE ") {
				s.classify(rest, body)
				return nil
			}
		}
		start = len(text)
		if text, err = appendLine(s.in, text); err != nil {
			return err
		}
		s.offset += int64(len(text) - start)
	}
}

func HasPrefix(text []byte, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return bytes.HasPrefix(text, []byte(prefix)) })
}

// openQuote returns the quotation mark that is open after text, given the one that was open before; 0 for none.
func openQuote(text []byte, quote byte) byte {
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case quote == 0 && (c == '\'' || c == '"' || c == '`'):
			quote = c
		case c == quote:
			quote = 0
		case c == '\\' && quote != 0 && quote != '`':
			i++
		}
	}
	return quote
}

// classify makes text the current statement.
func (s *scanner) classify(text []byte, body bool) {
	st := &s.current
	*st = Statement{Text: text, Role: tablePart, table: st.table, delimiter: s.delimiter, end: s.offset}
	switch {
	case HasPrefix(text, "INSERT "):
	case HasPrefix(text, "ALTER DATABASE "):
		st.Role = collation
	case settingStart().Match(text):
		if st.Role = SettingRole; sectionEnd().Match(text) {
			st.table = ""
		}
	case body || programStart().Match(text):
		if st.Role = programPart; !HasPrefix(text, "/*!50003 CREATE*/", "/*!50032 DROP TRIGGER") {
			st.table = ""
		}
	default:
		if m := tableStart().FindSubmatch(text); m != nil {
			st.table, st.creates = UnquoteName(m[2]), m[1][0] == 'C'
		}
	}
}

func UnquoteName(quoted []byte) string {
	return strings.ReplaceAll(string(quoted[1:len(quoted)-1]), "``", "`")
}

// WriteStatement writes a statement for mariadb(1), with a delimiter that ends it.
func WriteStatement(to *bufio.Writer, text []byte, delimiter string) error {
	before, after := "", ";\n"
	if delimiter != ";" {
		before, after = "DELIMITER "+delimiter+"\n", "\n"+delimiter+"\nDELIMITER ;\n"
	}
	_, _ = to.WriteString(before) // a bufio.Writer keeps its error
	_, _ = to.Write(text)
	_, err := to.WriteString(after)
	return err
}

const definerClause = `DEFINER=` + identifier + `(?:@` + identifier + `)?`

var (
	collationName  = input.Pattern(`COLLATE (\w+) *$`)
	wrappedProgram = input.Pattern(`(?s)^/\*!\d+ CREATE\*/ (?:/\*!\d+ ` + definerClause + ` ?\*/ )?/\*!(\d+) (.*)\*/ *$`)
	routineDefiner = input.Pattern(`^CREATE ` + definerClause)
	viewDefiner    = input.Pattern(`(?m)^/\*!50013 ` + definerClause)
	triggerToken   = input.Pattern(`(?is)/\*.*?\*/|(?:-- |#)[^\n]*|FOR\s+EACH\s+ROW\b.*|` + identifier + `(\s*\.\s*)?`)
	eventStatus    = input.Pattern(`(?s)^(EVENT ` + identifier + ` .*? ON COMPLETION (?:NOT )?PRESERVE) ENABLE`)
)

// ownQualifier matches the database name that the server writes before a sequence or a stored function, even in the
// same database. It also matches strings, so that replacing "$1$2$3" leaves them alone.
func ownQualifier(name string) *regexp.Regexp {
	q := regexp.QuoteMeta(database.QuoteName(name)) + `\.`
	return regexp.MustCompile(`(?s)('(?:[^'\\]|\\.)*')|((?:next|last|set)val\()` + q + `|` + q + `(` + backquoted + `\()`)
}

// portable returns a stored program's statement without its definer, whose account may be gone, and without the name
// of its database, so that it is created in the current one for the current user. With inert, an event is disabled.
func portable(text []byte, own *regexp.Regexp, inert bool) []byte {
	if HasPrefix(text, "/*!50001 ") {
		return own.ReplaceAll(viewDefiner().ReplaceAll(text, []byte("/*!50013")), []byte("$1$2$3"))
	}
	m := wrappedProgram().FindSubmatch(text)
	if m == nil {
		return routineDefiner().ReplaceAll(text, []byte("CREATE"))
	}
	body := m[2]
	if string(m[1]) == "50003" { // a trigger keeps its header as it was typed: TRIGGER shop.name ... ON shop.t
		body = nil
		at := 0
		for _, token := range triggerToken().FindAllSubmatchIndex(m[2], -1) {
			if token[2] >= 0 {
				body, at = append(append(body, m[2][at:token[0]]...), ' '), token[1]
			}
		}
		body = append(body, m[2][at:]...)
	} else if inert {
		body = eventStatus().ReplaceAll(body, []byte("$1 DISABLE"))
	}
	return append([]byte("CREATE "), body...)
}

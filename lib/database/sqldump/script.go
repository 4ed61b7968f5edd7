package sqldump

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"unicode/utf8"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// A script splits SQL from any tool into statements, as mariadb(1) does, and checks that it is complete.
type script struct {
	in        *bufio.Reader
	line      int    // the number of the current line
	rest      []byte // what is left of that line
	buffer    []byte
	delimiter string
	crlf      bool // the first line ends as on Windows
	own       bool // it is this server's earlier state, which comes back even if it has flaws

	text  []byte // the current statement, without its delimiter
	start int    // the line that it begins on
	count int    // of the statements so far

	mode           []byte // the latest statement that has set sql_mode
	names, charset string // the character set of SET NAMES, and the one in force
	titled         string // the database that a comment names
	unclosed       map[string]bool
	notes          []string
}

// lineBuffer is how much of a dump is read at a time.
const lineBuffer = 1 << 20

// openScript starts to read a dump, which may be compressed. The caller ends ctx when it is done.
func openScript(ctx context.Context, dump io.Reader) (s *script, compressed bool, err error) {
	in := bufio.NewReaderSize(dump, lineBuffer)
	for layers := 0; layers < 3; layers++ { // Browsers and web servers sometimes compress a download again.
		unpacked, err := unpack(ctx, in, dump)
		if err != nil {
			return nil, false, err
		} else if unpacked == nil {
			break
		}
		in, dump, compressed = bufio.NewReaderSize(unpacked, lineBuffer), nil, true
	}
	head, _ := in.Peek(4)
	if HasPrefix(head, "\xff\xfe", "\xfe\xff") || bytes.Count(head, []byte{0}) == 2 {
		return nil, false, fault.Hint(fault.Errorf("it is encoded in UTF-16"), "PowerShell's > does that, and can damage the data; dump it again with mysqldump --result-file=FILE")
	}
	return &script{in: in, delimiter: ";", names: "utf8mb4", charset: "utf8mb4", unclosed: map[string]bool{}}, compressed, nil
}

func (s *script) readLine() (err error) {
	if s.buffer, err = appendLine(s.in, s.buffer[:0]); err != nil && !errors.Is(err, io.EOF) {
		return fault.Errorf("it is truncated or damaged: %w", err)
	}
	if s.rest, s.line = s.buffer, s.line+1; s.line == 1 {
		s.crlf = bytes.HasSuffix(s.rest, []byte("\r\n"))
	}
	return err
}

var (
	rowsStart     = input.Pattern(`(?i)^(INSERT|REPLACE|UPDATE)\s`)
	delimiterLine = input.Pattern(`(?i)^DELIMITER[ \t]+(\S+)`)
	useStart      = input.Pattern("(?i)^USE[\\s`]")

	// The dumper's messages end up in a dump that was redirected with 2>&1, or written to a terminal.
	remark       = input.Pattern(`^(--|#|/\*M?!999999\\-|(?i:warning): |In order to ensure |\S*(mysql|mariadb-)dump(\.exe)?: )`)
	dumperError  = input.Pattern(`^(\S*dump(\.exe)?: (Error|Got err|Couldn't|\[ERROR)|-- (Error reading (data|structure)|insufficient privileges to ))`)
	brokenView   = input.Pattern(`^-- failed on view |#1356\b|\(1356\)`)
	titleComment = input.Pattern("^-- (?:Host: .*)?Database: `?([\\w-]+)")
)

// Head returns as much of a text as it takes to recognize a statement.
func Head(text []byte) []byte { return text[:min(len(text), 200)] }

// next reads the next statement. It returns io.EOF at the end of a complete dump.
func (s *script) next() error {
	err := s.skipRemarks()
	if errors.Is(err, io.EOF) {
		return s.checkEnd()
	}
	if err != nil {
		return err
	}
	s.text, s.start = s.text[:0], s.line
	oneLine := useStart().Match(Head(s.rest)) // USE needs no delimiter.
	for quote := byte(0); ; {
		var end int
		end, quote = s.findDelimiter(quote)
		if s.text = append(s.text, s.rest[:end]...); len(s.text) > MaxStatement {
			return fault.Errorf("the statement at line %d is larger than 1 GiB, which no server accepts", s.start)
		}
		if end < len(s.rest) || oneLine {
			s.rest = bytes.TrimPrefix(s.rest[end:], []byte(s.delimiter))
			break
		}
		if err := s.readLine(); errors.Is(err, io.EOF) && s.count == 0 && quote == 0 && !s.isRows() {
			s.text = append(s.text, '\n') // Somebody has typed a single statement.
			break
		} else if errors.Is(err, io.EOF) {
			return fault.Errorf("it is truncated: the statement at line %d does not end with %q", s.start, s.delimiter)
		} else if err != nil {
			return err
		}
	}
	if s.count++; s.isRows() {
		return nil
	}
	if s.crlf {
		s.text = bytes.ReplaceAll(s.text, []byte("\r\n"), []byte("\n"))
	}
	return s.observe()
}

func (s *script) isRows() bool { return rowsStart().Match(Head(s.text)) }

// skipRemarks advances to the start of a statement.
func (s *script) skipRemarks() (err error) {
	for inComment := false; err == nil; {
		s.rest = bytes.TrimPrefix(bytes.TrimLeft(s.rest, " \t\r\n\f\x1a\ufeff"), []byte("Enter password:"))
		s.rest = bytes.TrimLeft(s.rest, " \r\n")
		switch start := Head(s.rest); {
		case len(start) == 0:
			if err = s.readLine(); inComment && errors.Is(err, io.EOF) {
				err = fault.Errorf("it is truncated inside a comment")
			}
		case inComment || isComment(start):
			_, after, ended := bytes.Cut(s.rest, []byte("*/"))
			s.rest, inComment = after, !ended
		case remark().Match(start):
			s.rest, err = nil, s.readRemark(bytes.TrimSpace(s.rest))
		case delimiterLine().Match(start):
			s.rest, s.delimiter = nil, string(delimiterLine().FindSubmatch(start)[1])
		case HasPrefix(start, s.delimiter):
			s.rest = s.rest[len(s.delimiter):]
		default:
			return nil
		}
	}
	return err
}

// isComment reports whether text begins with a /* comment that the server does not execute.
func isComment(text []byte) bool { return HasPrefix(text, "/*") && !HasPrefix(text, "/*!", "/*M!") }

// findDelimiter returns the position of the delimiter in the rest of the line, or else its length. quote is the
// quotation mark that is open before and after it: '*' in a comment, 0 for none.
func (s *script) findDelimiter(quote byte) (int, byte) {
	text, escapes := s.rest, !bytes.Contains(s.mode, []byte("NO_BACKSLASH_ESCAPES"))
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case quote == '*':
			if HasPrefix(text[i:], "*/") {
				quote, i = 0, i+1
			}
		case quote != 0:
			if c == quote {
				quote = 0
			} else if c == '\\' && escapes && quote != '`' {
				i++
			}
		case c == s.delimiter[0] && HasPrefix(text[i:], s.delimiter):
			return i, 0
		case c == '\'' || c == '"' || c == '`':
			quote = c
		case c == '/' && isComment(text[i:]):
			quote, i = '*', i+1
		case c == '#' || c == '-' && HasPrefix(text[i:], "-- ", "--\t", "--\r", "--\n"):
			return len(text), 0
		}
	}
	return len(text), quote
}

// What a complete dump ends with, if it begins with the counterpart.
const (
	dumperEnd   = `the line "` + trailer + `"`
	adminerEnd  = "Adminer's last line, which has the time"
	commitEnd   = "the COMMIT of its transaction"
	settingsEnd = "the last statements, which restore the settings"
)

// readRemark interprets a line that is a comment or a message of the dumper.
func (s *script) readRemark(line []byte) error {
	if m := titleComment().FindSubmatch(line); m != nil {
		s.titled = string(m[1])
	}
	switch {
	case bytes.ContainsRune(line, '\r'): // The comment would swallow all that follows.
		return fault.Hint(fault.Errorf("line %d ends with a carriage return alone", s.line), "save the file with LF or CRLF line endings")
	case brokenView().Match(line):
		s.note("a view was already broken on the old server: " + fault.Shorten(string(line), 200))
	case dumperError().Match(line) && !bytes.HasSuffix(line, []byte("dump tablespaces")):
		return fault.Hint(fault.Errorf("it is incomplete: line %d reports %.300q", s.line, line), "fix that on the old server, and dump the database again")
	case HasPrefix(line, "-- MySQL dump ", "-- MariaDB dump "):
		s.unclosed[dumperEnd] = true
	case HasPrefix(line, "-- Adminer "):
		s.unclosed[adminerEnd] = true
	case HasPrefix(line, "-- 20"):
		delete(s.unclosed, adminerEnd)
	case HasPrefix(line, trailer):
		clear(s.unclosed)
	}
	return nil
}

// note records something that the administrator should know.
func (s *script) note(text string) {
	if len(s.notes) < maxOptional {
		s.notes = append(s.notes, text)
	}
}

var (
	savedSetting = input.Pattern(`(?i)@OLD_(?:CHARACTER_SET_CLIENT|SQL_MODE|FOREIGN_KEY_CHECKS)\b\s*(=?)`)
	modeSetting  = input.Pattern(`(?i)\bsql_mode\s*=`)
	setCharset   = input.Pattern(`(?i)\b(?:(NAMES)\s|character_set_client\s*=)[\s'"]*(@?\w+)`)
	transaction  = input.Pattern(`(?i)^(?:(START\s+TRANSACTION|BEGIN\s*$)|COMMIT|ROLLBACK)`)
	binaryText   = input.Pattern(`(?i)(_binary ?|binary\(\d+\)[ A-Z]*DEFAULT )'(?:[^'\\]|\\.)*'`)
)

const encodingHint = "if an editor has saved the file, use the original, or convert it: iconv -f WINDOWS-1252 -t UTF-8"

// observe follows the session's state through a statement without rows. The server checks the encoding of rows, but
// silently puts question marks into definitions.
func (s *script) observe() error {
	if m := transaction().FindSubmatch(Head(s.text)); m != nil {
		s.unclosed[commitEnd] = m[1] != nil
	}
	if !settingStart().Match(Head(s.text)) {
		if !s.own && strings.HasPrefix(s.charset, "utf8") && !utf8.Valid(s.text) && !utf8.Valid(binaryText().ReplaceAll(s.text, nil)) {
			return fault.Hint(fault.Errorf("the statement at line %d is not valid UTF-8", s.start), encodingHint)
		}
		return nil
	}
	if m := savedSetting().FindSubmatch(s.text); m != nil {
		s.unclosed[settingsEnd] = len(m[1]) > 0
	}
	if modeSetting().Match(s.text) {
		s.mode = bytes.ToUpper(s.text)
	}
	if m := setCharset().FindSubmatch(s.text); m != nil {
		if s.charset = strings.ToLower(string(m[2])); m[1] != nil {
			s.names = s.charset
		} else if s.charset[0] == '@' {
			s.charset = s.names
		}
	}
	return nil
}

// checkEnd returns io.EOF if the dump may end here.
func (s *script) checkEnd() error {
	for _, end := range []string{dumperEnd, adminerEnd, commitEnd, settingsEnd} {
		if s.unclosed[end] {
			return fault.Hint(fault.Errorf("it is truncated: it lacks %s", end), "dump the database again; if you are sure that the file is complete, append %s", dumperEnd)
		}
	}
	if s.count == 0 {
		return fault.Errorf("it is empty")
	}
	return io.EOF
}

package sqldump

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"iwx/lib/database"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// An exactLoad runs a foreign dump and watches the server's answers. Dumps turn strict mode off, so a value that the
// server cannot store causes only a warning. Conversely, a view or trigger that was broken before it was dumped causes
// an error that should not stop the load.
type exactLoad struct {
	*foreignFilter
	session *database.Session
	end     string // the delimiter for the client, which no dump contains

	mu       sync.Mutex
	optional map[int]*program  // by line
	table    string            // that the next warnings are about; "" if unknown
	altered  map[string]string // the first warning about each "TABLE\tCOLUMN"
	failure  error
}

// program is a view or a trigger.
type program struct {
	what, text string
	stale      string // the server's error if it refers to something that does not exist
}

// maxOptional limits the views and triggers that are remembered. Further ones must not be broken.
const maxOptional = 10_000

// loadExactly runs a dump, and adds what it has left out to the dump's notes.
func loadExactly(ctx context.Context, l *database.Session, f *foreignFilter) error {
	x := &exactLoad{foreignFilter: f, session: l, end: "$" + rand.Text()[:12], optional: map[int]*program{}, altered: map[string]string{}}
	cmd := l.Command(ctx, "--force", "--skip-reconnect", "--show-warnings", "--delimiter="+x.end)
	cmd.Stdout = &command.Lines{Each: x.readWarning, Longest: 1000}
	cmd.Stderr = &command.Lines{Each: x.readError, Longest: 1000}
	err := l.Server.RunClient(ctx, cmd, x.feed)
	if e, is := errors.AsType[*database.SQLError](err); is && (missesObject(e) || x.moved && e.Denied()) && cmd.ProcessState.Exited() {
		err = nil // Some clients exit with 1 despite --force. readError has judged the error.
	}
	if err = cmp.Or(x.failure, err); err != nil {
		return err
	}
	x.retryStale(ctx)
	return x.checkAltered(ctx)
}

// feed writes the statements on their original lines, so that the client's line numbers are those of the dump.
func (x *exactLoad) feed(to io.Writer) error {
	w := bufio.NewWriterSize(to, 1<<16) // It keeps its first error.
	fmt.Fprint(w, "SET sql_notes = 0 /*M! , max_error_count = 65535 */", x.end)
	table := ""
	for line, previous := 1, 0; ; previous = x.start {
		text, err := x.nextAdapted()
		if errors.Is(err, io.EOF) {
			fmt.Fprint(w, "\nCOMMIT", x.end, "\n") // The dump may have turned autocommit off.
			return w.Flush()
		}
		x.mu.Lock()
		delete(x.optional, x.start) // An error on a line with two statements could be that of either.
		if m := createsObject().FindSubmatch(Head(text)); m != nil && x.start != previous && len(x.optional) < maxOptional {
			x.optional[x.start] = &program{what: fmt.Sprintf("%s %s", bytes.ToLower(m[1]), m[2]), text: string(text)}
		}
		x.failure = cmp.Or(x.failure, err)
		err = x.failure
		x.mu.Unlock()
		if err != nil {
			return cmp.Or(w.Flush(), err)
		}
		for ; line < x.start; line++ {
			_ = w.WriteByte('\n')
		}
		if x.collation != "" {
			fmt.Fprint(w, SetCollation, x.collation, x.end)
			x.collation = ""
		}
		if now := filledTable(text); now != table { // Warnings name only the column.
			table = now
			fmt.Fprintf(w, "SELECT '%s%s'%s", tableMark, table, x.end)
		}
		line += bytes.Count(text, []byte("\n"))
		_, _ = w.Write(text)
		if _, err := w.WriteString(x.end); err != nil {
			return err
		}
	}
}

// tableMark begins the line of the client's output that says which table is being filled.
const tableMark = "iwx table "

var insertTarget = input.Pattern("(?i)^(?:INSERT|REPLACE)\\s+(?:IGNORE\\s+)?INTO\\s+[`\"]?([\\w-]+)[`\"]?[\\s(]")

// filledTable returns the table that a statement adds rows to, or "" if there is none or its name is unusual.
func filledTable(text []byte) string {
	if m := insertTarget().FindSubmatch(Head(text)); m != nil {
		return string(m[1])
	}
	return ""
}

// nextAdapted returns the next statement to run, or io.EOF.
func (f *foreignFilter) nextAdapted() (text []byte, err error) {
	for text == nil && err == nil {
		if err = f.next(); err == nil {
			text, err = f.adapt()
		}
	}
	return text, err
}

var (
	errorLine = input.Pattern(`^ERROR(?: (\d+) \(\w+\))?(?: at line (\d+))?: (.*)`)

	// These warnings say that a value was replaced: NULL, out of range, truncated, no such time, or invalid text.
	alteredLine = input.Pattern(`^Warning \(Code (?:1048|1263|1264|1265|1299|1366|1406|1977)\): (.*)`)
	columnNamed = input.Pattern("([^'`]*)['`] at row \\d+$")
	missingCall = input.Pattern(`\.(\S+) does not exist`)
)

// missesObject reports whether a statement refers to a column, table, function or view that is gone.
func missesObject(e *database.SQLError) bool {
	return slices.Contains([]string{"1054", "1146", "1305", "1356"}, e.Number)
}

func (x *exactLoad) readError(line string) {
	m := errorLine().FindStringSubmatch(line)
	if m == nil {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	number, _ := strconv.Atoi(m[2])
	e, p := &database.SQLError{Number: m[1], Text: line}, x.optional[number]
	// A function without backquotes is built into the old server, so the view has worked there.
	if call := missingCall().FindStringSubmatch(line); p != nil && missesObject(e) && (call == nil || strings.Contains(p.text, database.QuoteName(call[1]))) {
		p.stale = m[3]
	} else if p != nil && x.moved && e.Denied() && strings.HasPrefix(p.what, "view") { // It reads a database that it may not.
		p.stale = m[3]
	} else if x.failure == nil {
		x.failure = database.BlameDump(x.session.Server.Explain(e, line))
	}
}

func (x *exactLoad) readWarning(line string) {
	if table, found := strings.CutPrefix(line, tableMark); found {
		x.table = table
	} else if m := alteredLine().FindStringSubmatch(line); m != nil && !x.own {
		column := ""
		if named := columnNamed().FindStringSubmatch(line); named != nil && len(x.altered) < maxOptional {
			column = x.table + "\t" + named[1]
		}
		if x.altered[column] == "" || strings.HasPrefix(m[1], "Incorrect string") {
			x.altered[column] = m[1]
		}
	}
}

// retryStale creates the views that only came too early in the dump, and notes the others.
func (x *exactLoad) retryStale(ctx context.Context) {
	lines := slices.Sorted(maps.Keys(x.optional))
	for before := 0; before != len(lines); {
		before = len(lines)
		lines = slices.DeleteFunc(lines, func(line int) bool {
			p := x.optional[line]
			return p.stale == "" || strings.HasPrefix(p.what, "view") && x.session.Exec(ctx, "SET NAMES "+x.names, p.text) == nil
		})
	}
	for _, line := range lines {
		x.note(fmt.Sprintf("%s at line %d is left out, because it is broken: %s", x.optional[line].what, line, x.optional[line].stale))
	}
}

// checkAltered fails if the server has replaced a value. It also warns when it computes a generated column, and when
// it stores the empty string that an ENUM holds in place of an invalid value, although both are as in the original.
func (x *exactLoad) checkAltered(ctx context.Context) error {
	if len(x.altered) == 0 {
		return nil
	}
	exempt, err := x.session.Server.Query(ctx, "SELECT table_name, column_name FROM information_schema.columns WHERE table_schema = "+
		database.QuoteText(x.session.Database)+" AND (data_type = 'enum' OR generation_expression <> '')")
	if err != nil {
		return err
	}
	for _, column := range slices.Sorted(maps.Keys(x.altered)) {
		warning := x.altered[column]
		isColumn := func(row string) bool {
			return strings.EqualFold(row, column) || strings.HasPrefix(column, "\t") && strings.HasSuffix(row, column)
		}
		switch err := fault.Errorf("the server cannot store a value as the dump has it: %s", warning); {
		case strings.HasPrefix(warning, "Incorrect string"):
			return fault.Hint(err, "the text is not valid in %s, or the column cannot hold it\n%s", x.names, encodingHint)
		case !slices.ContainsFunc(exempt, isColumn):
			return fault.Hint(err, "correct the value or the column's type in the dump")
		}
		x.note("an ENUM or generated column has invalid values: " + warning)
	}
	return nil
}

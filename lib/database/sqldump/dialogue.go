package sqldump

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"

	"iwx/lib/database"
)

// A dialogue is a session of the administrator that runs one query after the other, and so can keep a transaction or
// locks between them. Values arrive in the character set of their column.
type dialogue struct {
	to   io.Writer
	from *bufio.Reader
	end  string // the line that follows each result
	line []byte

	mysql bool // the server is MySQL
}

// errEnded means that the client has exited. converse replaces it with the client's own error.
var errEnded = errors.New("the database client has exited")

// dialogueSettings undo whatever the server's defaults would change about values, or about a long dump.
const dialogueSettings = "SET character_set_results = binary, time_zone = '+00:00', sql_mode = '', " +
	"sql_select_limit = 18446744073709551615, wait_timeout = 86400, net_write_timeout = 86400 " +
	"/*M! , max_statement_time = 0 */ /*!80000 , max_execution_time = 0, information_schema_stats_expiry = 0 */"

// converse calls talk with a dialogue in the database name.
func converse(ctx context.Context, s *database.Server, name string, talk func(*dialogue) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	args := append(database.BatchOptions(), "--skip-column-names", "--quick", "--unbuffered", "--skip-reconnect", "--database="+name)
	cmd := s.AsAdmin(ctx, database.ClientProgram, args...)
	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	var failure error
	err = s.RunClient(ctx, cmd, func(input io.Writer) error {
		d := &dialogue{to: input, from: bufio.NewReaderSize(output, lineBuffer), end: rand.Text(), mysql: s.Mysql}
		err := d.run(dialogueSettings)
		if err == nil {
			err = talk(d)
		}
		if err != nil && !errors.Is(err, errEnded) {
			failure = err
			cancel() // The client may be in the middle of a result.
		}
		return err
	})
	if failure != nil {
		return failure
	}
	return err
}

// query runs SQL, and calls each with every row: its escaped values, separated by tabs.
func (d *dialogue) query(sql string, each func(row []byte) error) (err error) {
	if _, err := io.WriteString(d.to, sql+";\nSELECT '"+d.end+"';\n"); err != nil {
		return errEnded
	}
	for {
		d.line, err = appendLine(d.from, d.line[:0])
		row, isComplete := bytes.CutSuffix(d.line, []byte("\n"))
		switch {
		case errors.Is(err, io.EOF), err == nil && !isComplete:
			return errEnded
		case err != nil:
			return err
		case string(row) == d.end:
			return nil
		}
		if err := each(row); err != nil {
			return err
		}
	}
}

// value runs SQL, and returns its last row.
func (d *dialogue) value(sql string) (value string, err error) {
	err = d.query(sql, func(row []byte) error {
		value = string(row)
		return nil
	})
	return value, err
}

// run runs SQL that has no result.
func (d *dialogue) run(sql string) error {
	_, err := d.value(sql)
	return err
}

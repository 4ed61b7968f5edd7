// Package direct speaks MariaDB's protocol itself, for the questions that the daemon repeats every few seconds.
package direct

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/go-sql-driver/mysql"

	"iwx/lib/database"
)

const accessDenied = "1045" // MariaDB's error number

// Ask logs in as root at a socket, runs statements, and returns those results that have rows. It is for
// database.Poller. Each call has its own connection, so it also shows that the server accepts new ones.
func Ask(ctx context.Context, socket, statements string) ([]database.Result, error) {
	config := mysql.NewConfig()
	config.User, config.Net, config.Addr = "root", "unix", socket
	config.MultiStatements = true
	config.Logger = &mysql.NopLogger{}
	connector, err := mysql.NewConnector(config)
	if err != nil {
		return nil, err
	}
	conn, err := connector.Connect(ctx)
	if refusal, is := errors.AsType[*mysql.MySQLError](err); is {
		return nil, &database.SQLError{Number: fmt.Sprint(refusal.Number), Text: refusal.Message}
	}
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	rows, err := conn.(driver.QueryerContext).QueryContext(ctx, "SELECT CURRENT_USER() LIMIT 1; "+statements, nil)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	results, err := readAll(rows.(driver.RowsNextResultSet))
	if err != nil {
		return nil, err
	}
	// If root was renamed, MariaDB may admit it as the anonymous user, who sees no other account's queries or databases.
	account := results[0].Rows[0][0]
	if !strings.HasPrefix(account, "root@") {
		return nil, &database.SQLError{Number: accessDenied, Text: "root is logged in as " + account}
	}
	return results[1:], nil
}

func readAll(rows driver.RowsNextResultSet) ([]database.Result, error) {
	var results []database.Result
	for {
		result, err := read(rows)
		if err != nil {
			return nil, err
		}
		if result.Rows != nil {
			results = append(results, result)
		}
		err = rows.NextResultSet()
		if err == io.EOF {
			return results, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

func read(rows driver.Rows) (database.Result, error) {
	result := database.Result{Names: rows.Columns()}
	values := make([]driver.Value, len(result.Names))
	for {
		err := rows.Next(values)
		if err == io.EOF {
			return result, nil
		}
		if err != nil {
			return result, err
		}
		var row []string
		for _, value := range values {
			row = append(row, text(value))
		}
		result.Rows = append(result.Rows, row)
	}
}

func text(value driver.Value) string {
	switch value := value.(type) {
	case nil:
		return "NULL"
	case []byte:
		return string(value)
	}
	return fmt.Sprint(value)
}

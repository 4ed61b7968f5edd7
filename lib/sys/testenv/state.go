package testenv

import (
	"database/sql"
	"fmt"
)

// OpenState opens a state file for raw SQL, without migrating it. Statements wait for the locks of a running daemon
// instead of failing. The test must link package state, which registers the driver.
func OpenState(path string) (*sql.DB, error) {
	return sql.Open("sqlite", fmt.Sprintf("%s?_txlock=immediate&_pragma=busy_timeout(%d)", path, Wait().Milliseconds()))
}

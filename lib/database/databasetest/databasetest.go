// Package databasetest gives tests a real MariaDB.
package databasetest

import (
	"os"
	"strings"
	"testing"

	"iwx/lib/database"
	"iwx/lib/site/account"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/testenv"
)

// A Fixture is a real MariaDB with the default packet limit, and the test that uses it.
type Fixture struct {
	*testing.T
	*database.Server
	Sandbox *database.Sandbox
}

// Start starts a server that lives until the test ends.
func Start(t *testing.T) Fixture {
	testenv.NeedRoot(t)
	testenv.Need(t, "mariadbd")
	sandbox, err := database.StartSandbox(t.Context(), os.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(sandbox.Close)
	f := Fixture{T: t, Server: sandbox.Server, Sandbox: sandbox}
	f.Homes = account.Homes{Root: t.TempDir()}
	f.Locks = t.TempDir()
	f.Patience = testenv.Wait()
	f.Admin("SET GLOBAL max_allowed_packet = 16777216")
	return f
}

// For returns the same server for a subtest.
func (f Fixture) For(t *testing.T) Fixture {
	f.T = t
	return f
}

// Check ends the test if there is an error.
func (f Fixture) Check(err error) {
	f.Helper()
	if err != nil {
		f.Fatalf("%v\nhint: %s", err, fault.HintOf(err))
	}
}

// Fails checks that an error contains a text.
func (f Fixture) Fails(err error, want string) {
	f.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		f.Fatalf("got error %v, want %q", err, want)
	}
}

// Admin runs SQL as the administrator, with ` for ´, and returns its output on one line.
func (f Fixture) Admin(sql string) string {
	f.Helper()
	rows, err := f.Query(f.Context(), strings.ReplaceAll(sql, "´", "`"))
	f.Check(err)
	return strings.ReplaceAll(strings.Join(rows, "|"), "\t", " ")
}

// Expect checks the output of SQL.
func (f Fixture) Expect(sql, want string) {
	f.Helper()
	if got := f.Admin(sql); got != want {
		f.Errorf("%s\n got %s\nwant %s", sql, got, want)
	}
}

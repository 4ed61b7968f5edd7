package sqldump

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/database"
	"iwx/lib/database/databasetest"
	"iwx/lib/site"
	"iwx/lib/sys/testenv"
)

// fixture is a real MariaDB, and the clock that dates its dumps.
type fixture struct {
	databasetest.Fixture
	clock *time.Time
}

// withServer runs subtests that share one server.
func withServer(t *testing.T, tests map[string]func(fixture)) {
	server := databasetest.Start(t)
	clock := time.Date(2026, 1, 2, 3, 4, 5, 0, time.Local)
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(fixture{server.For(t), &clock}) })
	}
}

// site creates a site with a database, and runs SQL as its user.
func (f fixture) site(name, sql string) *site.Database {
	f.Helper()
	of := (&site.Site{Domain: name + ".example", Account: site.Account{User: name, UID: database.Nobody}, Database: name}).OwnDatabase()
	of.Site.SetDir("/" + name)
	f.Check(os.MkdirAll(filepath.Join(f.Homes.Root, of.Site.Home), 0o755))
	f.Check(f.Exec(f.Context(), RecreateStatements(name, "")...))
	f.Check(f.LetIn(f.Context(), of))
	f.as(of, sql)
	return of
}

func (f fixture) session(of *site.Database) *database.Session {
	return &database.Session{Server: f.Server, Database: of.Name, User: of.Name, Password: f.Password(of), UID: of.Site.UID}
}

// as runs SQL as a site's user, with ` for ´.
func (f fixture) as(of *site.Database, sql string) {
	f.Helper()
	f.Check(f.session(of).Exec(f.Context(), strings.ReplaceAll(sql, "´", "`")))
}

// hold runs SQL as a site's user, and keeps the connection open until the result is called.
func (f fixture) hold(of *site.Database, sql string) (release func()) {
	f.Helper()
	cmd := f.session(of).Command(context.Background(), "--unbuffered")
	in, err := cmd.StdinPipe()
	f.Check(err)
	out, err := cmd.StdoutPipe()
	f.Check(err)
	f.Check(cmd.Start())
	_, err = io.WriteString(in, sql+"; SELECT 1;\n")
	f.Check(err)
	_, err = out.Read(make([]byte, 100))
	f.Check(err)
	return func() { in.Close(); _ = cmd.Wait() }
}

func (f fixture) content() *database.Content {
	f.Helper()
	c, err := f.Read(f.Context())
	f.Check(err)
	return c
}

// dump dumps a site's database, and returns the dump.
func (f fixture) dump(of *site.Database) string {
	f.Helper()
	_, err := Dump(f.Context(), f.Server, of, f.content())
	f.Check(err)
	return f.dumpText(of)
}

func (f fixture) dumpText(of *site.Database) string {
	f.Helper()
	text, err := os.ReadFile(dumpPath(f.Server, of))
	f.Check(err)
	return string(text)
}

// file writes a dump with a time of its own.
func (f fixture) file(dump string) string {
	f.Helper()
	*f.clock = f.clock.Add(time.Minute)
	name := filepath.Join(f.TempDir(), DumpName)
	f.Check(os.WriteFile(name, []byte(dump), 0o600))
	f.Check(os.Chtimes(name, *f.clock, *f.clock))
	return name
}

func (f fixture) tryRestore(of *site.Database, dump string, r Request) (*Restore, error) {
	r.Dump, r.Now = f.file(dump), *f.clock
	p, err := PlanRestore(f.Context(), f.Server, of, r)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	return p, p.Run(f.Context())
}

// restore restores a dump, and expects no warning.
func (f fixture) restore(of *site.Database, dump string, r Request) *Restore {
	f.Helper()
	p, err := f.tryRestore(of, dump, r)
	f.Check(err)
	if p.Warnings != nil {
		f.Errorf("warnings: %q", p.Warnings)
	}
	f.Expect("SHOW DATABASES LIKE 'iwx.%'", "")
	return p
}

// same checks that a site's database is exactly as in a dump.
func (f fixture) same(of *site.Database, want string) {
	f.Helper()
	got, wanted := strings.Split(f.dump(of), "\n"), strings.Split(want, "\n")
	for i := range wanted {
		if i >= len(got) || strings.TrimSpace(got[i]) != strings.TrimSpace(wanted[i]) {
			f.Fatalf("line %d of the dump:\n got %.300q\nwant %.300q", i+1, got[min(i, len(got)-1)], wanted[i])
		}
	}
}

// before inserts statements before the end of a dump.
func before(dump, statements string) string {
	return strings.Replace(dump, trailer, statements+"\n"+trailer, 1)
}

// until waits until SQL has a result.
func (f fixture) until(sql, want string) {
	f.Helper()
	testenv.Until(f.T, sql+" is "+want, func() bool { return f.Admin(sql) == want })
}

package database

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/testenv"
)

// fixture is a real MariaDB with the default packet limit, and the test that uses it.
type fixture struct {
	*testing.T
	*Server
	sandbox *Sandbox
	clock   *time.Time
}

// withServer runs subtests that share one server.
func withServer(t *testing.T, tests map[string]func(fixture)) {
	testenv.NeedRoot(t)
	testenv.Need(t, "mariadbd")
	b, err := StartSandbox(t.Context(), os.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	s := b.server
	s.homes, s.locks, s.key, s.patience = account.Homes{Root: t.TempDir()}, t.TempDir(), []byte("key"), testenv.Wait()
	clock := time.Date(2026, 1, 2, 3, 4, 5, 0, time.Local)
	fixture{T: t, Server: s}.admin("SET GLOBAL max_allowed_packet = 16777216")
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(fixture{t, s, b, &clock}) })
	}
}

func (f fixture) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatalf("%v\nhint: %s", err, fault.HintOf(err))
	}
}

// fails checks that an error contains a text.
func (f fixture) fails(err error, want string) {
	f.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		f.Fatalf("got error %v, want %q", err, want)
	}
}

// admin runs SQL as the administrator, with ` for ´, and returns its output on one line.
func (f fixture) admin(sql string) string {
	f.Helper()
	rows, err := f.query(f.Context(), strings.ReplaceAll(sql, "´", "`"))
	f.check(err)
	return strings.ReplaceAll(strings.Join(rows, "|"), "\t", " ")
}

func (f fixture) expect(sql, want string) {
	f.Helper()
	if got := f.admin(sql); got != want {
		f.Errorf("%s\n got %s\nwant %s", sql, got, want)
	}
}

// site creates a site with a database, and runs SQL as its user.
func (f fixture) site(name, sql string) *site.Database {
	f.Helper()
	of := (&site.Site{Domain: name + ".example", Account: site.Account{User: name, UID: nobody}, Database: name}).OwnDatabase()
	of.Site.SetDir("/" + name)
	f.check(os.MkdirAll(filepath.Join(f.homes.Root, of.Site.Home), 0o755))
	f.check(f.exec(f.Context(), append(recreate(name, ""), f.letIn(of)...)...))
	f.as(of, sql)
	return of
}

func (f fixture) session(of *site.Database) *session {
	return &session{f.Server, of.Name, of.Name, f.Password(of), of.Site.UID, nil}
}

// as runs SQL as a site's user, with ` for ´.
func (f fixture) as(of *site.Database, sql string) {
	f.Helper()
	f.check(f.session(of).exec(f.Context(), strings.ReplaceAll(sql, "´", "`")))
}

// hold runs SQL as a site's user, and keeps the connection open until the result is called.
func (f fixture) hold(of *site.Database, sql string) (release func()) {
	f.Helper()
	cmd := f.session(of).command(context.Background(), "--unbuffered")
	in, err := cmd.StdinPipe()
	f.check(err)
	out, err := cmd.StdoutPipe()
	f.check(err)
	f.check(cmd.Start())
	_, err = io.WriteString(in, sql+"; SELECT 1;\n")
	f.check(err)
	_, err = out.Read(make([]byte, 100))
	f.check(err)
	return func() { in.Close(); _ = cmd.Wait() }
}

func (f fixture) content() *Content {
	f.Helper()
	c, err := f.Read(f.Context())
	f.check(err)
	return c
}

// dump dumps a site's database, and returns the dump.
func (f fixture) dump(of *site.Database) string {
	f.Helper()
	_, err := f.Dump(f.Context(), of, f.content())
	f.check(err)
	return f.dumpText(of)
}

func (f fixture) dumpText(of *site.Database) string {
	f.Helper()
	text, err := os.ReadFile(f.dumpPath(of))
	f.check(err)
	return string(text)
}

// file writes a dump with a time of its own.
func (f fixture) file(dump string) string {
	f.Helper()
	*f.clock = f.clock.Add(time.Minute)
	name := filepath.Join(f.TempDir(), DumpName)
	f.check(os.WriteFile(name, []byte(dump), 0o600))
	f.check(os.Chtimes(name, *f.clock, *f.clock))
	return name
}

func (f fixture) tryRestore(of *site.Database, dump string, r Request) (*Restore, error) {
	r.Dump, r.Now = f.file(dump), *f.clock
	p, err := f.Plan(f.Context(), of, r)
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
	f.check(err)
	if p.Warnings != nil {
		f.Errorf("warnings: %q", p.Warnings)
	}
	f.expect("SHOW DATABASES LIKE 'iwx.%'", "")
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
	testenv.Until(f.T, sql+" is "+want, func() bool { return f.admin(sql) == want })
}

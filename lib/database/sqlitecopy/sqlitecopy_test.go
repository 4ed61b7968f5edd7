package sqlitecopy

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modernc.org/sqlite"

	"iwx/lib/sys/testenv"
)

// TestMain lets the test binary stand in for iwx-backup.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) != "iwx-backup" {
		os.Exit(m.Run())
	}
	if Serve(context.Background(), os.Args[2], os.Stdin, os.Stdout) != nil {
		os.Exit(1)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture is a database, a connection to it, and the path for its copy.
type fixture struct {
	Source
	db       *sql.DB
	file, to string
}

const owner = 20999

func newFixture(t *testing.T, statements string) fixture {
	t.Helper()
	self, err := os.Executable()
	must(t, err)
	bin := t.TempDir()
	must(t, os.Symlink(self, bin+"/iwx-backup"))
	t.Setenv("PATH", bin)

	f := fixture{to: t.TempDir() + "/copy"}
	f.Name = "odd ?#%\xff name"
	f.Dir, err = os.Open(t.TempDir())
	must(t, err)
	t.Cleanup(func() { f.Dir.Close() })
	f.file = filepath.Join(f.Dir.Name(), f.Name)
	must(t, os.WriteFile(f.file, nil, 0o600))
	if os.Geteuid() == 0 {
		must(t, errors.Join(os.Chown(f.file, owner, owner), f.Dir.Chown(owner, owner)))
	}
	f.db = connect(t, f.file)
	f.exec(t, statements)
	return f
}

func connect(t *testing.T, file string) *sql.DB {
	t.Helper()
	db, err := sql.Open("sqlite", "file:"+url.PathEscape(file))
	must(t, err)
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { db.Close() })
	return db
}

func (f fixture) exec(t *testing.T, statements string) {
	t.Helper()
	_, err := f.db.Exec(statements)
	must(t, err)
}

// copies fails unless a new copy is intact, and has these rowids.
func (f fixture) copies(t *testing.T, want string) {
	t.Helper()
	must(t, f.Copy(t.Context(), f.to))
	must(t, Check(t.Context(), f.to))
	db := connect(t, f.to)
	defer db.Close()
	var got string
	must(t, db.QueryRow("SELECT group_concat(rowid) FROM t").Scan(&got))
	if got != want {
		t.Errorf("the copy has the rows %s, want %s", got, want)
	}
}

const rows = "CREATE TABLE t (x); INSERT INTO t VALUES (1), (2), (zeroblob(20000)); DELETE FROM t WHERE rowid = 2;"

func TestCopyHasTheSamePages(t *testing.T) {
	f := newFixture(t, rows)
	f.copies(t, "1,3")
	original, _ := os.ReadFile(f.file)
	copied, _ := os.ReadFile(f.to)
	if !bytes.Equal(original, copied) {
		t.Error("the copy differs from the original")
	}
}

func TestWAL(t *testing.T) {
	f := newFixture(t, "PRAGMA journal_mode = WAL;"+rows)
	_, before, _ := f.Stamp()
	f.exec(t, "INSERT INTO t VALUES (4)")
	if _, after, _ := f.Stamp(); after == before {
		t.Error("a transaction in the log did not change the stamp")
	}
	f.Shared = true
	if err := f.Copy(t.Context(), f.to); !errors.Is(err, ErrShared) {
		t.Errorf("open and shared: %v", err)
	}
	f.Shared = false
	f.copies(t, "1,3,4")

	must(t, f.db.Close())
	f.Shared = true
	f.copies(t, "1,3,4")
	if names, _ := f.Dir.Readdirnames(0); len(names) != 1 {
		t.Errorf("the copy of a closed database has left %q", names)
	}
}

func TestBadInput(t *testing.T) {
	f := newFixture(t, rows)
	must(t, f.db.Close())
	intact, _ := os.ReadFile(f.file)

	must(t, os.WriteFile(f.file, []byte("SQLite format 3\x00"+strings.Repeat("x", 4080)), 0o600))
	if err := f.Copy(t.Context(), f.to); !errors.Is(err, ErrDamaged) {
		t.Errorf("a file that only looks like a database: %v", err)
	}
	clear(intact[4096:8192])
	must(t, os.WriteFile(f.file, intact, 0o600))
	must(t, f.Copy(t.Context(), f.to))
	if err := Check(t.Context(), f.to); !errors.Is(err, ErrDamaged) {
		t.Errorf("a lost page: %v", err)
	}
	must(t, os.Symlink(f.to, f.file+"-wal"))
	if err := f.Copy(t.Context(), f.to); err == nil || !strings.Contains(err.Error(), "not a regular file") {
		t.Errorf("a link for a journal: %v", err)
	}
	must(t, errors.Join(os.Remove(f.file), os.Symlink(f.to, f.file)))
	if err := f.Copy(t.Context(), f.to); !errors.Is(err, ErrGone) {
		t.Errorf("a link: %v", err)
	}
}

func TestUnknownCollationIsNoDamage(t *testing.T) {
	_ = sqlite.RegisterCollationUtf8("own", strings.Compare) // It fails if the test is repeated. The helper process lacks it.
	f := newFixture(t, rows+"CREATE INDEX i ON t (x COLLATE own)")
	must(t, f.Copy(t.Context(), f.to))
	must(t, Check(t.Context(), f.to))
}

// TestOwnFunctionIsNoDamage has an index whose entries SQLite's own lower() would not produce.
func TestOwnFunctionIsNoDamage(t *testing.T) {
	f := newFixture(t, rows+`INSERT INTO t (x) VALUES ('Abc'); CREATE INDEX i ON t (upper(x));
		PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, 'upper', 'lower')`)
	must(t, f.Copy(t.Context(), f.to))
	must(t, Check(t.Context(), f.to))
}

func TestNeverReadsAsRoot(t *testing.T) {
	testenv.NeedRoot(t)
	f := newFixture(t, rows)
	must(t, os.Chmod(f.file, 0))
	if err := f.Copy(t.Context(), f.to); err == nil || err.Error() != "its owner cannot read it" {
		t.Errorf("without permissions: %v", err)
	}
	must(t, errors.Join(os.Chown(f.file, 0, 0), os.Chmod(f.file, 0o660)))
	if err := f.Copy(t.Context(), f.to); err == nil || !strings.Contains(err.Error(), "belongs to root") {
		t.Errorf("root's own: %v", err)
	}
	must(t, os.Chmod(f.file, 0o644))
	f.copies(t, "1,3")
}

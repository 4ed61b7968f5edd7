package sqlitecopy

import (
	"bufio"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"syscall"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"iwx/lib/sys/fault"
)

// Serve is the helper process. It reads a job, does it, and writes the outcome. The process loses root's rights for good.
func Serve(ctx context.Context, verb string, in io.Reader, out io.Writer) error {
	var j job
	if err := json.NewDecoder(io.LimitReader(in, 64<<10)).Decode(&j); err != nil {
		return fault.New(fault.Usage, "expected a job on standard input: %w", err)
	}
	if verb == VerbCheck {
		return json.NewEncoder(out).Encode(outcomeOf(j.check(ctx)))
	}
	return json.NewEncoder(out).Encode(outcomeOf(j.copy(ctx)))
}

// damage is a complaint of one of SQLite's checks.
type damage string

func (d damage) Error() string { return string(d) }

// codeOf returns SQLite's primary result code for an error, or 0.
func codeOf(err error) int {
	if e, ok := errors.AsType[*sqlite.Error](err); ok {
		return e.Code() & 0xff
	}
	return 0
}

func outcomeOf(err error) outcome {
	_, isDamage := errors.AsType[damage](err)
	switch code := codeOf(err); {
	case err == nil:
		return outcome{}
	case isDamage, code == sqlite3.SQLITE_CORRUPT, code == sqlite3.SQLITE_NOTADB:
		return outcome{Damage: err.Error()}
	case errors.Is(err, ErrNoRoom), errors.Is(err, syscall.ENOSPC):
		return outcome{NoRoom: true}
	case code == sqlite3.SQLITE_BUSY:
		return outcome{Error: fmt.Sprintf("it stayed locked for %d seconds", lockSeconds)}
	case code == sqlite3.SQLITE_READONLY:
		return outcome{Error: "it has to be opened for writing first, to recover from its journal"}
	}
	return outcome{Error: err.Error()}
}

const (
	nobody      = 65534
	lockSeconds = 10 // how long a copy waits for a writer
)

// become gives up root's rights. A process of another user keeps its own.
func (id identity) become() error {
	if os.Geteuid() != 0 {
		return nil
	}
	if err := syscall.Setgroups([]int{int(cmp.Or(id.DirGID, nobody))}); err != nil {
		return os.NewSyscallError("setgroups", err)
	}
	if err := syscall.Setgid(int(cmp.Or(id.GID, nobody))); err != nil {
		return os.NewSyscallError("setgid", err)
	}
	return os.NewSyscallError("setuid", syscall.Setuid(int(cmp.Or(id.UID, nobody))))
}

// enterDirectory confines the process to the directory of the database. SQLite opens files by their full paths, and
// follows links, which a customer can put there at any time.
func enterDirectory() error {
	if err := syscall.Fchdir(directoryFD); err != nil || os.Geteuid() != 0 {
		return os.NewSyscallError("fchdir", err)
	}
	return os.NewSyscallError("chroot", syscall.Chroot("."))
}

// open opens a database read-only, but does not read it yet. SQLite neither locks an immutable one nor reads its journals.
func open(ctx context.Context, file string, immutable bool) (*sql.Conn, error) {
	db, err := sql.Open("sqlite", fmt.Sprintf("file:%s?mode=ro&immutable=%t", url.PathEscape(file), immutable))
	if err != nil {
		return nil, err
	}
	return db.Conn(ctx) // The end of the process closes it.
}

// copy writes the pages of the database to copyFD.
func (j job) copy(ctx context.Context) error {
	if err := enterDirectory(); err != nil {
		return err
	}
	if err := j.As.become(); err != nil {
		return err
	}
	file := "./" + string(j.File) // A name such as :memory: means something else to SQLite.
	if err := j.prefetch(file); err != nil {
		return err
	}
	conn, err := open(ctx, file, j.IsClosed)
	if err != nil {
		return err
	}
	if _, err := conn.ExecContext(ctx, fmt.Sprintf("PRAGMA busy_timeout = %d; PRAGMA trusted_schema = OFF", lockSeconds*1000)); err != nil {
		return err
	}
	pages, err := conn.QueryContext(ctx, "SELECT data FROM sqlite_dbpage ORDER BY pgno") // One statement is one transaction.
	if err != nil {
		return err
	}
	defer pages.Close()
	out := bufio.NewWriterSize(os.NewFile(copyFD, "the copy"), 1<<20)
	for room := j.Room; pages.Next(); {
		var page sql.RawBytes
		if err := pages.Scan(&page); err != nil {
			return err
		}
		if room -= int64(len(page)); room < 0 {
			return ErrNoRoom
		}
		if _, err := out.Write(page); err != nil {
			return err
		}
	}
	if err := pages.Err(); err != nil {
		return err
	}
	return out.Flush()
}

// prefetch reads a database into the page cache if its writers will have to wait, so that they do not wait for the disk too.
func (j job) prefetch(name string) error {
	file, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	switch {
	case errors.Is(err, os.ErrPermission) && j.As.UID == 0:
		return errors.New("it belongs to root, and other users cannot read it")
	case errors.Is(err, os.ErrPermission):
		return errors.New("its owner cannot read it")
	case err != nil:
		return err
	}
	defer file.Close()
	if !j.IsWAL {
		_, err = io.Copy(io.Discard, file)
	}
	return err
}

// check checks a copy, which is in a directory that only root can enter.
func (j job) check(ctx context.Context) error {
	conn, err := open(ctx, string(j.File), true)
	if err != nil {
		return err
	}
	if err := j.As.become(); err != nil {
		return err
	}
	if _, err := conn.ExecContext(ctx, "PRAGMA ignore_check_constraints = ON; PRAGMA temp_store = MEMORY"); err != nil {
		return err
	}
	var result string
	err = conn.QueryRowContext(ctx, "PRAGMA quick_check(1)").Scan(&result)
	switch {
	case codeOf(err) == sqlite3.SQLITE_ERROR, strings.HasPrefix(result, "unable to validate"):
		return nil // It needs a function, collation or tokenizer of its application.
	case err != nil:
		return err
	case result != "ok":
		return damage(strings.TrimPrefix(result, "*** in database main ***\n"))
	}
	return nil
}

// Package state stores the state of a server in one SQLite file: its identity, the
// command queue, and what it knows about other servers. It is the only importer of the
// database driver.
//
// Exported methods open a transaction of their own; unexported helpers work
// within one. Times are stored as integers, unix milliseconds, 0 for never.
// Any number of processes may have the file open: readers never wait (WAL),
// and writers take turns (see writerQueue). A commit is on the disk when the
// method returns (synchronous=FULL).
//
// The nodes keep a copy of the manager's changes, in case the manager is lost. SQLite reports each
// row that a transaction changes (capture), and the transaction appends them to the log, encrypted
// (recordChange). iwx-queue recover gets them back from the nodes, and applies them (replica). The
// list contents says for each column whether changes contain it; a test fails for a column that is
// not in the list.
package state

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	"modernc.org/sqlite"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
)

// maxReaders bounds the connections that read at the same time.
const maxReaders = 4

// Store is an open state file. It is safe for use by many goroutines.
type Store struct {
	path    string
	paths   host.Paths // only State is set unless it is the state of a server
	pool    *sql.DB
	writers writerQueue
	claim   *claim
	names   names
	files   files // opened under the names; zero until all are

	readers chan struct{} // one for each that is reading
	idle    idleConns
	commits atomic.Int64 // of this process
	suspect atomic.Bool  // see IsSuspect

	revisions    atomic.Pointer[decodedRevisions]
	checkpointed atomic.Value // the stamp of the write-ahead log at the last complete checkpoint

	mu      sync.Mutex
	pending []*write // writers that wait for the next commit
	leading bool     // one of them is committing for the others

	growth map[string]int // bytes that a node has reported since its history was pruned; guarded by mu
}

// Open opens the state file at path, which setup made, and brings its schema
// up to this version's. Use it for a file that no daemon uses, such as a backup; use
// OpenAt for the state of a server.
//
// Errors say what is wrong with which file and what to do: there is none (this
// server is not set up), it may not be read, it is damaged, or a newer iwx
// wrote it.
func Open(ctx context.Context, path string) (*Store, error) {
	return OpenAt(ctx, host.Paths{State: path})
}

// OpenAt is Open for the state of a server. While other processes have another
// file open under its name, it waits for them to end, and fails with code Busy
// after some seconds.
func OpenAt(ctx context.Context, paths host.Paths) (*Store, error) {
	// Do not open the file to see whether it can be read: to close it again would drop the locks
	// that SQLite has on it in this process.
	err := unix.Access(paths.State, unix.R_OK|unix.W_OK)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := CheckNotLost(paths); err != nil {
			return nil, err
		}
		return nil, fault.Hint(fault.New(fault.Failed, "this server is not part of a cluster: %s does not exist", paths.State),
			"create a cluster: iwx-cluster-setup manager --quorum-ip IP\nor join one, with a token from its manager: iwx-cluster-setup node")
	case errors.Is(err, fs.ErrPermission):
		return nil, fault.Hint(fault.New(fault.Failed, "no permission to open %s", paths.State), "run it as root")
	case err != nil:
		return nil, fmt.Errorf("state: open %s: %w", paths.State, err)
	}
	return open(ctx, paths)
}

// Create makes the state file at path, 0600 before there is anything in it,
// in a directory that exists. A file that is there already is opened.
func Create(ctx context.Context, path string) (*Store, error) {
	return CreateAt(ctx, host.Paths{State: path})
}

// CreateAt is Create for the state of a server, and waits as OpenAt does.
func CreateAt(ctx context.Context, paths host.Paths) (*Store, error) {
	f, err := os.OpenFile(paths.State, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	switch {
	case errors.Is(err, fs.ErrExist):
		return OpenAt(ctx, paths)
	case err != nil:
		return nil, fmt.Errorf("state: %w", err)
	}
	if err := f.Close(); err != nil {
		return nil, fmt.Errorf("state: %w", err)
	}
	return open(ctx, paths)
}

// busyWait limits the time for which SQLite waits for a lock.
const busyWait = 10 * time.Second

// open opens the state. The last process that closes the files removes -wal and -shm, perhaps
// between two steps of this one: then it tries again.
func open(ctx context.Context, paths host.Paths) (s *Store, err error) {
	err = retry(ctx, func() error { s, err = openOnce(ctx, paths); return err })
	return s, err
}

// openOnce opens the database, and brings its schema up to date. It fails with code Busy if the files were
// replaced meanwhile, or other processes have other files open under that name.
func openOnce(ctx context.Context, paths host.Paths) (_ *Store, err error) {
	path := paths.State
	pragmas := url.Values{"_pragma": { // here, so that every connection of the pool has them
		fmt.Sprintf("busy_timeout(%d)", busyWait.Milliseconds()), // beside the writerQueue, only a checkpoint can make us wait
		"journal_mode(WAL)",
		"synchronous(FULL)",
		"foreign_keys(1)",
		"cache_size(-512)", // KiB a connection: an idle node stays small
		"temp_store(MEMORY)",
		"secure_delete(1)", // erased texts do not stay in free pages
	}}
	pool, err := sql.Open("sqlite", "file:"+(&url.URL{Path: path}).EscapedPath()+"?"+pragmas.Encode())
	if err != nil {
		return nil, fmt.Errorf("state: %w", err)
	}
	s := &Store{path: path, paths: paths, names: namesOf(path), pool: pool, readers: make(chan struct{}, maxReaders), growth: map[string]int{}}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	var first bool
	if s.claim, first, err = joinClaim(ctx, paths.StateClaim, path); err != nil {
		return nil, fmt.Errorf("state: %w", err)
	}
	if s.writers, err = openWriterQueue(path); err != nil {
		return nil, fmt.Errorf("state: %w", err)
	}
	if target, err := os.Readlink(path); err == nil {
		return nil, fault.Hint(fault.New(fault.Failed, "%s is a symbolic link to %s, but must be a regular file", path, target),
			"stop iwx-queued and iwx-lb, then replace the link with the file and its -wal file, if any\nto keep it on another disk, mount or link its directory instead")
	}
	// For the migration, SQLite opens the files. Record which they are, unless the database was
	// replaced meanwhile.
	before, err := s.names.identify()
	if err != nil {
		return nil, err
	}
	if err := s.migrate(ctx); err != nil {
		return nil, err
	}
	if s.files, err = s.names.identify(); err != nil {
		return nil, err
	}
	if before[0] != s.files[0] { // only the database counts: SQLite may have created -wal and -shm
		return nil, fault.Hint(fault.New(fault.Busy, "%s was replaced while it was being opened", path), "try again")
	}
	if err := s.claim.settle(ctx, first, s.files); err != nil {
		return nil, fmt.Errorf("state: %w", err)
	}
	return s, nil
}

// Close closes the file. No other method may be under way. Closing twice is
// harmless.
func (s *Store) Close() error {
	for c := s.idle.take(); c != nil; c = s.idle.take() {
		_ = c.close() // the pool is closed next, and leaves out connections that are in use
	}
	err := s.pool.Close()
	s.writers.close()
	s.claim.close()
	return err
}

// tx is an open transaction.
type tx struct {
	ctx    context.Context // of the statements: never done, since each would cost a goroutine to watch it
	caller context.Context // checked between the rows of a query
	conn   *conn
}

// stmt returns the prepared statement of a query, which its connection keeps.
func (t *tx) stmt(query string) (*sql.Stmt, error) {
	if st := t.conn.stmts[query]; st != nil {
		return st, nil
	}
	st, err := t.conn.raw.PrepareContext(t.ctx, query)
	if err == nil {
		t.conn.stmts[query] = st
	}
	return st, err
}

func (t *tx) exec(query string, args ...any) error {
	_, err := t.changes(query, args...)
	return err
}

// execAll runs the queries in order, each with the same arguments, until one fails.
func (t *tx) execAll(queries []string, args ...any) error {
	for _, query := range queries {
		if err := t.exec(query, args...); err != nil {
			return err
		}
	}
	return nil
}

// changes is exec, and reports whether the statement has changed a row.
func (t *tx) changes(query string, args ...any) (some bool, err error) {
	st, err := t.stmt(query)
	if err != nil {
		return false, err
	}
	result, err := st.ExecContext(t.ctx, args...)
	if err != nil {
		return false, err
	}
	n, err := result.RowsAffected()
	return n > 0, err
}

// row scans the one row of a query into dest; sql.ErrNoRows when there is
// none.
func (t *tx) row(query string, args, dest []any) error {
	st, err := t.stmt(query)
	if err != nil {
		return err
	}
	return st.QueryRowContext(t.ctx, args...).Scan(dest...)
}

// errStop ends tx.each early, without being an error of it.
var errStop = errors.New("enough")

// each calls scan for every row of a query, until it returns errStop.
func (t *tx) each(query string, args []any, scan func(*sql.Rows) error) error {
	st, err := t.stmt(query)
	if err != nil {
		return err
	}
	rows, err := st.QueryContext(t.ctx, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := t.caller.Err(); err != nil {
			return err
		}
		switch err := scan(rows); err {
		case nil:
		case errStop:
			return nil
		default:
			return err
		}
	}
	return rows.Err()
}

// all returns a value for each row of a query. columns returns what the row is scanned into.
func all[T any](t *tx, columns func(*T) []any, query string, args ...any) (list []T, err error) {
	err = t.each(query, args, func(r *sql.Rows) error {
		var v T
		err := r.Scan(columns(&v)...)
		list = append(list, v)
		return err
	})
	return list, err
}

// column is for a query with one column.
func column[T any](v *T) []any { return []any{v} }

// object is for a query with one column, which is JSON.
func object[T any](v *T) []any { return []any{asJSON(v)} }

// first returns the first of a list, nil if there is none.
func first[T any](list []T, err error) (*T, error) {
	if len(list) == 0 {
		return nil, err
	}
	return &list[0], err
}

// pairs returns the rows of a query with two columns, by the first.
func pairs[K comparable, V any](t *tx, query string, args ...any) (map[K]V, error) {
	values := map[K]V{}
	err := t.each(query, args, func(r *sql.Rows) error {
		var key K
		var v V
		err := r.Scan(&key, &v)
		values[key] = v
		return err
	})
	return values, err
}

// get returns what read does in a transaction that sees one moment of the file.
func get[T any](ctx context.Context, s *Store, read func(*tx) (T, error)) (v T, err error) {
	err = s.view(ctx, func(t *tx) (err error) {
		v, err = read(t)
		return err
	})
	return v, err
}

// getAll is get with all.
func getAll[T any](ctx context.Context, s *Store, columns func(*T) []any, query string, args ...any) ([]T, error) {
	return get(ctx, s, func(t *tx) ([]T, error) { return all(t, columns, query, args...) })
}

// getPairs is get with pairs.
func getPairs[K comparable, V any](ctx context.Context, s *Store, query string, args ...any) (map[K]V, error) {
	return get(ctx, s, func(t *tx) (map[K]V, error) { return pairs[K, V](t, query, args...) })
}

// getRow scans the only row of a query without arguments into dest. It returns sql.ErrNoRows if there is none.
func (s *Store) getRow(ctx context.Context, query string, dest ...any) error {
	return s.view(ctx, func(t *tx) error { return t.row(query, nil, dest) })
}

// put is update for a function with a result.
func put[T any](ctx context.Context, s *Store, write func(*tx) (T, error)) (v T, err error) {
	err = s.update(ctx, func(t *tx) (err error) {
		v, err = write(t)
		return err
	})
	return v, err
}

// getOne returns the only value of a query; the zero value if it has no row.
func getOne[T any](ctx context.Context, s *Store, query string, args ...any) (v T, err error) {
	err = s.view(ctx, func(t *tx) error { return t.row(query, args, []any{&v}) })
	if errors.Is(err, sql.ErrNoRows) {
		err = nil
	}
	return v, err
}

// viewKey is the context key of the transaction of View.
type viewKey struct{ store *Store }

// View calls fn. What fn reads from the state with its context is all of one moment. It may
// not use that context in several goroutines at a time, or to read what it has written.
func (s *Store) View(ctx context.Context, fn func(context.Context) error) error {
	return s.view(ctx, func(t *tx) error {
		return fn(context.WithValue(ctx, viewKey{s}, t))
	})
}

// view runs fn in a read transaction, which sees one moment of the file. Within View, it uses that
// transaction.
func (s *Store) view(ctx context.Context, fn func(*tx) error) error {
	if t, ok := ctx.Value(viewKey{s}).(*tx); ok {
		return fn(t)
	}
	err := s.reader(ctx, func(c *conn) error { return read(ctx, c, fn) })
	if caught := (*panics.Panic)(nil); errors.As(err, &caught) {
		panic(caught) // after its transaction has ended
	}
	return s.explain(err)
}

// read runs fn in a transaction on c, and ends the transaction even if ctx has ended.
func read(ctx context.Context, c *conn, fn func(*tx) error) error {
	t := &tx{ctx: context.WithoutCancel(ctx), conn: c}
	if err := t.exec("BEGIN"); err != nil {
		c.spoilt = true
		return err
	}
	err := panics.Catch(func() error { return fn(&tx{ctx: t.ctx, caller: ctx, conn: c}) })
	if endErr := t.exec("ROLLBACK"); endErr != nil {
		c.spoilt = true
		return errors.Join(err, endErr)
	}
	return err
}

// SQLite result codes (sqlite.org/rescode.html); the low byte is the class.
const (
	sqliteBusy     = 5
	sqliteReadOnly = 8
	sqliteIOErr    = 10
	sqliteCorrupt  = 11
	sqliteFull     = 13
	sqliteNotADB   = 26
)

// explain turns the driver's errors while reading into errors with a hint. If no process has the
// file open, SQLite has to create its shared memory file before it can read.
func (s *Store) explain(err error) error {
	return s.explained(err, "SQLite needs 32 KiB of free space to read it")
}

// explainWrite is explain for errors while writing.
func (s *Store) explainWrite(err error) error { return s.explained(err, "nothing was written") }

// explained turns an error of SQLite into one with the state's path and a hint, and returns other errors as
// they are. full ends the message for a full disk.
func (s *Store) explained(err error, full string) error {
	e, ok := errors.AsType[*sqlite.Error](err)
	if !ok {
		return err
	}
	class := e.Code() & 0xff
	// SQLite's shared memory begins with 32 KiB (sqlite.org/walformat.html §2.2). If the disk has no
	// room for that, SQLite reports an error of the disk, and not that it is full.
	var disk unix.Statfs_t
	if class == sqliteIOErr && unix.Statfs(filepath.Dir(s.path), &disk) == nil && disk.Bavail*uint64(disk.Bsize) < 32<<10 {
		class = sqliteFull
	}
	switch class {
	case sqliteFull:
		return fault.Hint(fault.New(fault.Failed, "the disk that holds %s is full; %s", s.path, full),
			"free up space: df %s", filepath.Dir(s.path))
	case sqliteCorrupt, sqliteNotADB:
		return s.damaged(err)
	case sqliteIOErr:
		return fault.Hint(fault.New(fault.Failed, "cannot read or write %s: %w", s.path, err),
			"check for a failing disk or an exhausted quota: dmesg | tail; df %s", filepath.Dir(s.path))
	case sqliteBusy:
		return fault.New(fault.Busy, "%s is busy: %w", s.path, err)
	case sqliteReadOnly:
		return fault.Hint(fault.New(fault.Failed, "cannot write %s: %w", s.path, err), "run it as root, and check that the file system is mounted read-write")
	}
	return fmt.Errorf("%s: %w", s.path, err)
}

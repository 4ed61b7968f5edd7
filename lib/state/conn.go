package state

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync"

	"modernc.org/sqlite"
)

// conn is one connection with the statements that were prepared on it.
type conn struct {
	raw     *sql.Conn
	stmts   map[string]*sql.Stmt
	capture capture
	writes  bool // capture is registered with SQLite
	spoilt  bool // it may be within a transaction, or have other settings: it is not used again
}

// connect returns a new connection. It fails if the files were replaced.
func (s *Store) connect(ctx context.Context) (*conn, error) {
	if err := s.Check(); err != nil { // SQLite would create a file that was removed
		return nil, err
	}
	raw, err := s.pool.Conn(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.Check(); err != nil { // the new connection may have opened another file
		_ = raw.Close()
		return nil, err
	}
	return &conn{raw: raw, stmts: map[string]*sql.Stmt{}}, nil
}

// close ends the prepared statements, which would keep the file open, and gives
// the connection back.
func (c *conn) close() error {
	for _, st := range c.stmts {
		_ = st.Close() // what counts is the connection
	}
	if c.spoilt { // or the pool would keep it
		return c.raw.Raw(func(any) error { return driver.ErrBadConn })
	}
	return c.raw.Close()
}

// captureChanges has SQLite report the rows that the connection changes. Call it before a statement that
// writes is prepared: SQLite reports no rows of a DELETE without a condition that was prepared before.
func (c *conn) captureChanges() error {
	if c.writes {
		return nil
	}
	return c.raw.Raw(func(inner any) error {
		hooks, ok := inner.(sqlite.HookRegisterer)
		if !ok {
			return errors.New("the SQLite driver has no hooks")
		}
		hooks.RegisterPreUpdateHook(c.capture.note)
		c.writes = true
		return nil
	})
}

// idleConns are the connections that nobody uses. They stay open, so that SQLite keeps its files.
//
// Readers and writers take the most recently used. It has the pages that were just written, and a
// tool needs no second one, for which SQLite would parse the schema again: a tenth of the tool's time.
type idleConns struct {
	mu   sync.Mutex
	list []*conn
}

// take returns nil if there is none.
func (i *idleConns) take() (c *conn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if last := len(i.list) - 1; last >= 0 {
		c, i.list = i.list[last], i.list[:last]
	}
	return c
}

func (i *idleConns) put(c *conn) {
	if c.spoilt {
		_ = c.close() // its user has returned the error
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.list = append(i.list, c)
}

// takeConn returns an idle connection, or a new one. The caller puts it into s.idle.
func (s *Store) takeConn(ctx context.Context) (*conn, error) {
	if c := s.idle.take(); c != nil {
		return c, nil
	}
	return s.connect(context.WithoutCancel(ctx))
}

// withConn calls use with a connection.
func (s *Store) withConn(ctx context.Context, use func(*conn) error) error {
	c, err := s.takeConn(ctx)
	if err != nil {
		return err
	}
	defer s.idle.put(c)
	return use(c)
}

// reader is withConn for reading. It waits while maxReaders others read.
func (s *Store) reader(ctx context.Context, use func(*conn) error) error {
	select {
	case s.readers <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-s.readers }()
	return s.withConn(ctx, use)
}

package state

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"iwx/lib/sys/panics"
)

// write is a transaction that waits to be committed.
type write struct {
	ctx  context.Context
	fn   func(*tx) error
	err  error
	done chan struct{} // closed when err is final
	lead chan struct{} // closed when this writer is to commit for the others
}

// update runs fn in a transaction that writes, and returns when it is on the
// disk. Writers that come while another one commits are committed together:
// one of them leads, the others wait for it. An error of one undoes that one
// alone, and so does a panic, which then continues in the goroutine of its caller.
func (s *Store) update(ctx context.Context, fn func(*tx) error) error {
	w := &write{ctx: ctx, fn: fn, done: make(chan struct{}), lead: make(chan struct{})}
	s.mu.Lock()
	s.pending = append(s.pending, w)
	if !s.leading {
		s.leading = true
		close(w.lead)
	}
	s.mu.Unlock()
	select {
	case <-w.done:
	case <-w.lead:
		// Commit every writer that is waiting, this one among them.
		ctx := context.Background() // it is for all of them, also if one gives up
		err := s.writers.enter(ctx)
		s.mu.Lock()
		batch := s.pending
		s.pending = nil
		s.mu.Unlock()
		if err == nil {
			err = s.withConn(ctx, func(c *conn) error { return s.commit(ctx, c, batch) })
			s.writers.leave()
		}
		for _, w := range batch {
			if err != nil {
				w.err = err
			}
			close(w.done)
		}
		// Let a writer lead that came meanwhile.
		s.mu.Lock()
		if s.leading = len(s.pending) > 0; s.leading {
			close(s.pending[0].lead)
		}
		s.mu.Unlock()
	}
	if caught := (*panics.Panic)(nil); errors.As(w.err, &caught) {
		panic(caught)
	}
	return s.explainWrite(w.err)
}

// commit runs the batch in one transaction, each writer in a savepoint of its own. It is the
// caller's turn to write. The error is that of the transaction as a whole.
func (s *Store) commit(ctx context.Context, c *conn, batch []*write) error {
	if err := s.Check(); err != nil {
		return err
	}
	if err := c.captureChanges(); err != nil {
		return err
	}
	t := &tx{ctx: ctx, caller: ctx, conn: c}
	if err := t.exec("BEGIN IMMEDIATE"); err != nil {
		return err
	}
	run := t.run
	if len(batch) == 1 {
		run = t.runWriter // it needs no savepoint
	}
	for _, w := range batch {
		if err := run(w); err != nil {
			_ = t.exec("ROLLBACK") // the error in hand is the one to tell
			return err
		}
	}
	if err := t.exec("COMMIT"); err != nil {
		_ = t.exec("ROLLBACK")
		return err
	}
	s.commits.Add(1)
	return s.Check() // a commit to a file without a name is not durable
}

// rewrite is update with foreign keys checked only at the end, for a writer that inserts dependent rows in
// any order. It commits alone, since SQLite ignores that pragma within a transaction.
func (s *Store) rewrite(ctx context.Context, fn func(*tx) error) error {
	turn, err := openWriterQueue(s.path) // not s.writers, which all writers of this process share
	if err != nil {
		return err
	}
	defer turn.close()
	if err := turn.enter(ctx); err != nil {
		return err
	}
	checked := func(t *tx) error {
		if err := fn(t); err != nil {
			return err
		}
		return t.each(`PRAGMA foreign_key_check`, nil, func(r *sql.Rows) error {
			var table, parent string
			var row, key any
			if err := r.Scan(&table, &row, &parent, &key); err != nil {
				return err
			}
			return fmt.Errorf("a row in table %s refers to a missing row in table %s", table, parent)
		})
	}
	return s.explainWrite(s.withConn(ctx, func(c *conn) error {
		t := &tx{ctx: context.WithoutCancel(ctx), conn: c}
		if err := t.exec("PRAGMA foreign_keys = 0"); err != nil {
			return err
		}
		err := s.commit(t.ctx, c, []*write{{ctx: ctx, fn: checked}})
		if failed := t.exec("PRAGMA foreign_keys = 1"); failed != nil {
			c.spoilt, err = true, errors.Join(err, failed)
		}
		return err
	}))
}

// runWriter runs the function of a writer, and appends its changes to the log. A panic becomes an error.
func (t *tx) runWriter(w *write) error {
	if err := w.ctx.Err(); err != nil {
		return err
	}
	t.conn.capture.begin()
	err := panics.Catch(func() error { return w.fn(t) })
	if err == nil {
		err = t.recordChange(w.ctx)
	}
	return err
}

// run runs one writer in a savepoint, and stores its error in w.err. It returns an error only if the whole
// transaction has failed.
func (t *tx) run(w *write) error {
	if err := t.exec("SAVEPOINT one"); err != nil {
		return err
	}
	if w.err = t.runWriter(w); w.err != nil {
		if err := t.exec("ROLLBACK TO one"); err != nil {
			return w.err // the disk is full, say: SQLite has undone everything
		}
	}
	return t.exec("RELEASE one")
}

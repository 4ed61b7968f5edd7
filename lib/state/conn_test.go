package state

import (
	"context"
	"os"
	"strings"
	"testing"

	"iwx/lib/queue"
)

// TestOneConnection: a tool that reads, writes and waits has SQLite parse the schema once. A write during a
// read gets a second connection.
func TestOneConnection(t *testing.T) {
	t.Parallel()
	made := newManager(t)
	s, err := Open(t.Context(), made.path)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	write := func(ctx context.Context) error {
		_, err := s.Append(ctx, Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: []byte("1")})
		return err
	}
	err = s.Follow(t.Context(), func() (bool, error) {
		head, err := s.Head(t.Context())
		if err != nil || head.Seq == 2 {
			return true, err
		}
		return false, write(t.Context())
	})
	if n := s.pool.Stats().OpenConnections; err != nil || n != 1 {
		t.Errorf("%d connections, %v", n, err)
	}
	err = s.View(t.Context(), write)
	if n := s.pool.Stats().OpenConnections; err != nil || n != 2 {
		t.Errorf("a write during a read: %d connections, %v", n, err)
	}
}

// TestSpoiltConnection: a connection that is stuck in a transaction is not used again.
func TestSpoiltConnection(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	if err := s.withConn(t.Context(), func(c *conn) error { return (&tx{ctx: t.Context(), conn: c}).exec("BEGIN") }); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Head(t.Context()); err == nil {
		t.Error("a transaction began within another one")
	}
	if _, err := s.Head(t.Context()); err != nil {
		t.Errorf("the next read: %v", err)
	}
}

// TestRemovedStateIsNotCreated: a new connection leaves no empty file in the place of the state.
func TestRemovedStateIsNotCreated(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	rescuer, err := s.Rescuer(t.Context()) // takes the only connection
	if err != nil {
		t.Fatal(err)
	}
	defer rescuer.Close()
	if err := os.Remove(s.path); err != nil {
		t.Fatal(err)
	}
	err = s.SaveSettings(t.Context(), "")
	if _, missing := os.Stat(s.path); missing == nil || err == nil || !strings.Contains(err.Error(), "was removed") {
		t.Errorf("%v; the file: %v", err, missing)
	}
}

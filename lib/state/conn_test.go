package state

import (
	"context"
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

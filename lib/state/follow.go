package state

import (
	"context"
	"time"

	"iwx/lib/sys/wait"
)

// DataVersion returns a number that changes whenever another connection has
// committed to the file. It costs microseconds: it is for those who wait.
type DataVersion struct {
	store *Store
	conn  *conn
}

// Watch returns a DataVersion. The caller must Close it.
func (s *Store) Watch(ctx context.Context) (*DataVersion, error) {
	c, err := s.connect(ctx)
	if err != nil {
		return nil, s.explain(err)
	}
	return &DataVersion{store: s, conn: c}, nil
}

// Read returns the number. It fails when Store.Check does: the caller must not wait for
// changes of a file that no other process writes.
func (d *DataVersion) Read(ctx context.Context) (n int64, err error) {
	n, err = d.store.dataVersion(ctx, d.conn)
	return n, d.store.explain(err)
}

func (s *Store) dataVersion(ctx context.Context, c *conn) (n int64, err error) {
	if err := s.Check(); err != nil {
		return 0, err
	}
	err = (&tx{ctx: ctx, conn: c}).row("PRAGMA data_version", nil, []any{&n})
	return n, err
}

// Close gives the connection back.
func (d *DataVersion) Close() error { return d.conn.close() }

// followEvery is the longest time between two looks of Follow at the file.
const followEvery = 20 * time.Millisecond

// Follow calls check, and again after each commit to the file, until check reports true or
// fails. It returns the error of check, or that of ctx if ctx ends between two calls. It
// calls check at least once.
func (s *Store) Follow(ctx context.Context, check func() (done bool, err error)) error {
	uncancelled := context.WithoutCancel(ctx) // to read the number even when ctx has ended
	type version struct {
		conn    *conn // each has numbers of its own,
		number  int64
		commits int64 // which leave out its own commits
	}
	var seen version
	return wait.Soon(ctx, followEvery, func() (bool, error) {
		current := version{commits: s.commits.Load()} // before the check: a later commit causes another one
		err := s.reader(uncancelled, func(c *conn) (err error) {
			current.conn = c
			current.number, err = s.dataVersion(uncancelled, c)
			return err
		})
		if err != nil || current == seen {
			return false, s.explain(err)
		}
		seen = current
		return check()
	})
}

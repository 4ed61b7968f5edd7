package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/queue"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// Served is a file in which the manager's daemon keeps the last position that it has served to
// nodes. It is not in the state, and so shows whether the state was replaced by an older one.
type Served struct{ file *os.File }

// OpenServed opens the file for the daemon.
func OpenServed(paths host.Paths) (*Served, error) {
	f, err := os.OpenFile(paths.Served, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	return &Served{f}, err
}

// servedFormat has a fixed length, so that one write replaces the last one.
const servedFormat = "%020d %020d %x\n"

// Write records the position.
func (s *Served) Write(p queue.Position) error {
	_, err := s.file.WriteAt(fmt.Appendf(nil, servedFormat, p.Epoch, p.Seq, p.Hash[:]), 0)
	return err
}

// Close closes the file. Its content is valid while the daemon runs.
func (s *Served) Close() error { return s.file.Close() }

// ServedTo returns the last position that the running daemon has served, the zero Position if there
// is no daemon, or if it has served nothing.
func (s *Server) ServedTo() (p queue.Position, err error) {
	if !s.QueueDaemon().Runs() {
		return p, nil
	}
	f, err := os.Open(s.Served)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil // an earlier version
	}
	if err != nil {
		return p, err
	}
	defer f.Close()
	var hash []byte
	_, err = fmt.Fscanf(f, servedFormat, &p.Epoch, &p.Seq, &hash)
	if errors.Is(err, io.EOF) {
		return queue.Position{}, nil
	}
	if err != nil {
		return p, fmt.Errorf("%s: %w", s.Served, err)
	}
	copy(p.Hash[:], hash)
	return p, nil
}

// IsCleared reports whether this manager may serve without asking its peers, because it has served since its boot.
func (s *Server) IsCleared() bool {
	return atomicfile.Exists(s.Served)
}

// Clear lets this manager serve without asking its peers, until its next boot.
func (s *Server) Clear() error {
	return errors.Join(MakeRun(s.Paths), os.WriteFile(s.Served, nil, 0o600))
}

// clearanceLimit is how long a tool waits for a manager that has booted to be cleared. It outlasts a normal boot.
const clearanceLimit = 12 * time.Second

// awaitClearance fails if this manager's daemon is waiting to learn whether it was replaced. Any change might be lost.
func (s *Server) awaitClearance(ctx context.Context) error {
	var waiting failover.Decision
	err := wait.Poll(ctx, clearanceLimit, 200*time.Millisecond, func() (bool, error) {
		if s.IsCleared() {
			return true, nil
		}
		waiting = failover.ReadSaved(s.Run).Decision
		return waiting.State != failover.Waiting, nil
	})
	if err == nil || ctx.Err() != nil {
		return err
	}
	return fault.Hint(fault.New(fault.Busy, "%s", waiting.Reason), "%s", waiting.Hint)
}

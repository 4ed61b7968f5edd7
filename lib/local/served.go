package local

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"iwx/lib/queue"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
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

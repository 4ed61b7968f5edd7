package snapshot

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/flock"
)

// StagePrefix begins the names of stages. Snapshots do not contain them.
const StagePrefix = ".iwx-recover-"

// Stage is a directory that only root can enter. Files are written there and then renamed to their place:
// no customer can have root write elsewhere by a link, or sees a half of them.
type Stage struct {
	Dir  string
	lock *os.File
}

// NewStage makes and locks a stage in parent, a directory that only root can change. It first removes the
// stages that killed runs have left there.
func NewStage(parent string) (*Stage, error) {
	leftovers, err := filepath.Glob(filepath.Join(patternBelow(parent), StagePrefix+"*"))
	for _, dir := range leftovers {
		err = errors.Join(err, sweep(dir))
	}
	if err != nil {
		return nil, err
	}
	for {
		dir, err := os.MkdirTemp(parent, StagePrefix+"*") // 0700
		if err != nil {
			return nil, err
		}
		lock, err := flock.Dir(dir, flock.Lock)
		if err == nil {
			_, err = os.Lstat(dir)
		}
		if err == nil {
			return &Stage{dir, lock}, nil
		}
		// Until it was locked, another run could take it for a leftover.
		if lock.Close(); !errors.Is(err, fs.ErrNotExist) {
			return nil, errors.Join(err, os.Remove(dir))
		}
	}
}

// NewWorkStage returns a stage for temporary files of the manager.
func NewWorkStage(server *local.Server) (*Stage, error) {
	work := filepath.Join("/", server.Root, Work)
	if err := atomicfile.MkdirAll(work, 0o700); err != nil {
		return nil, err
	}
	return NewStage(work)
}

// sweep removes a stage, unless a run still uses it.
func sweep(dir string) error {
	lock, err := flock.Dir(dir, flock.TryLock)
	if errors.Is(err, flock.ErrTaken) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer lock.Close()
	return os.RemoveAll(dir)
}

// Remove removes the stage with all that is left in it.
func (s *Stage) Remove() error { return errors.Join(os.RemoveAll(s.Dir), s.lock.Close()) }

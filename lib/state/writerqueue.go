package state

import (
	"context"
	"errors"
	"os"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
)

// writeWait limits the time for which a writer waits for its turn. A turn takes milliseconds,
// so a longer wait means that another writer hangs.
const writeWait = 10 * time.Second

// writerQueue lets the writers of all processes in one at a time, in the order
// in which they came. SQLite's own busy handler polls, and one busy loop can
// starve the other processes to nothing; here a writer queues for next while
// the one before it is still writing.
type writerQueue struct {
	next, write lockFile
}

// lockFile is a file to lock. All goroutines share the lock of an open file, so only one at a time may have
// it or wait for it.
type lockFile struct {
	file  *os.File
	inUse chan struct{} // full while one does
}

// openWriterQueue opens the two lock files beside the state file at path.
func openWriterQueue(path string) (writerQueue, error) {
	next, err := flock.Open(path + ".next")
	if err != nil {
		return writerQueue{}, err
	}
	write, err := flock.Open(path + ".write")
	if err != nil {
		next.Close()
		return writerQueue{}, err
	}
	return writerQueue{next: lockFile{next, make(chan struct{}, 1)}, write: lockFile{write, make(chan struct{}, 1)}}, nil
}

func (t *writerQueue) close() {
	t.next.file.Close()
	t.write.file.Close()
}

// enter returns when this process may write. The caller must leave.
func (t *writerQueue) enter(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, writeWait)
	defer cancel()
	if err := lock(ctx, t.next); err != nil {
		return err
	}
	defer unlock(t.next)
	return lock(ctx, t.write)
}

func (t *writerQueue) leave() { unlock(t.write) }

// lock takes an exclusive lock on f, and fails with code Busy if ctx ends first. flock(2) cannot be
// interrupted, so a goroutine then goes on waiting, and releases the lock as soon as it has it.
func lock(ctx context.Context, f lockFile) error {
	select {
	case f.inUse <- struct{}{}:
	case <-ctx.Done():
		return f.busy()
	}
	err := flock.TryLock(f.file)
	if errors.Is(err, flock.ErrTaken) {
		got := make(chan error, 1)
		go func() { got <- flock.Lock(f.file) }()
		select {
		case err = <-got:
		case <-ctx.Done():
			go func() {
				<-got
				unlock(f)
			}()
			return f.busy()
		}
	}
	if err != nil {
		unlock(f)
	}
	return err
}

// unlock releases the lock on f, and lets the next goroutine wait for it.
func unlock(f lockFile) {
	flock.Unlock(f.file)
	<-f.inUse
}

func (f lockFile) busy() error {
	return fault.Hint(
		fault.New(fault.Busy, "another process has been writing to the state for %s", writeWait),
		"find the process that holds %[1]s: fuser -v %[1]s", f.file.Name())
}

package attempt

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/queue/attempt/record"
	"iwx/lib/queue/attempt/shim"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/wait"
)

// attemptDirs is the directory of all attempts. All runners share its methods.
type attemptDirs string

func openFiles(dir string) (attemptDirs, error) {
	// The shim changes its working directory.
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	return attemptDirs(dir), os.MkdirAll(dir, 0o700)
}

func (f attemptDirs) dir(id ID) string { return filepath.Join(string(f), id.String()) }

func (f attemptDirs) specPath(id ID) string { return filepath.Join(f.dir(id), shim.SpecFile) }

// create makes the directory and the spec file of a new attempt and returns the
// file, locked. A directory that exists is an error.
func (f attemptDirs) create(ctx context.Context, id ID, spec *Spec) (*os.File, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := checkSpec(spec); err != nil {
		return nil, fmt.Errorf("attempt %s: %w", id, err)
	}
	if err := os.Mkdir(f.dir(id), 0o700); err != nil {
		return nil, fmt.Errorf("attempt %s: %w", id, err)
	}
	file, err := os.OpenFile(f.specPath(id), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil {
		// The file is new, and so the lock is free, or held for a moment by the shim of a start
		// that was withdrawn, which finds the file empty and ends.
		err = flock.Lock(file)
	}
	if err == nil {
		_, err = file.Write(make([]byte, record.PageSize))
	}
	if err == nil {
		_, err = file.Write(spec.Encode())
	}
	if err != nil {
		file.Close() // a nil file has nothing to close
		return nil, errors.Join(fmt.Errorf("attempt %s: %w", id, err), f.Remove(id))
	}
	return file, nil
}

// Remove implements Runner.
func (f attemptDirs) Remove(id ID) error { return os.RemoveAll(f.dir(id)) }

// Stop implements Runner. It writes a stop order into the spec file, which the shim polls, and does not
// wait for the command to end.
func (f attemptDirs) Stop(id ID, reason string) error {
	file, err := os.OpenFile(f.specPath(id), os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the attempt has ended, and its files are removed
	}
	if err != nil {
		return err
	}
	defer file.Close()
	order := record.Stop{Reason: reason}
	_, err = file.WriteAt(order.Encode(), record.StopOffset)
	return err
}

// StopProgram stops all attempts under dir whose program has that base name, and waits until they have
// ended. It works on the files alone, so the caller need not be the process that started them.
func StopProgram(ctx context.Context, dir, program, reason string) error {
	f := attemptDirs(dir)
	ids, err := f.List()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, id := range ids {
		text, _ := os.ReadFile(f.specPath(id)) // an attempt without a whole spec has not begun
		if spec, err := record.DecodeSpec(text[min(record.PageSize, len(text)):]); err != nil || filepath.Base(spec.Argv[0]) != program {
			continue
		}
		if err := f.Stop(id, reason); err != nil {
			return err
		}
		if err := f.awaitEnd(ctx, id); err != nil {
			return fmt.Errorf("entry %d, %s: %w", id.Seq, program, err)
		}
	}
	return nil
}

// List implements Runner. It returns the ids of the attempts that have a directory.
func (f attemptDirs) List() ([]ID, error) {
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return nil, err
	}
	var ids []ID
	for _, e := range entries {
		if id, err := ParseID(e.Name()); err == nil && e.IsDir() {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// shimRuns reports whether the shim of an attempt runs.
func (f attemptDirs) shimRuns(id ID) (bool, error) { return flock.IsLocked(f.specPath(id)) }

// awaitEnd waits until the shim of an attempt no longer runs it. It asks often at first, since most commands are
// short. A blocking flock(2) could not be cancelled.
func (f attemptDirs) awaitEnd(ctx context.Context, id ID) error {
	return wait.Soon(ctx, 100*time.Millisecond, func() (bool, error) {
		runs, err := f.shimRuns(id)
		return !runs, err
	})
}

// inspect returns the state of an attempt and, if the shim has ended, the result with the outputs. It withdraws an
// attempt that has not begun, so NeverStarted is final, and ends the processes that a killed shim has left.
func (f attemptDirs) inspect(id ID) (State, Result, error) {
	page, running, err := f.claim(id)
	if err != nil {
		return 0, Result{}, fmt.Errorf("attempt %s: %w", id, err)
	}
	var r Result
	state := CutShort
	switch {
	case running:
		return Alive, Result{}, nil
	case page.Result != nil:
		state = Finished
		r = Result{
			Outcome: page.Result.Outcome, Code: page.Result.Code, Signal: page.Result.Signal, Error: page.Result.Error,
			Ended: unixMilli(page.Result.Ended), Duration: page.Result.Duration,
		}
	case page.Mark != nil:
		r = Result{Outcome: Unknown, Code: -1, Error: "the command was interrupted: its shim exited without a result"}
	default:
		return NeverStarted, Result{}, nil
	}
	sizes := [2]int64{-1, -1} // of stdout and stderr; -1: take it from the file
	if page.Note != nil {
		sizes, r.Note = page.Note.Sizes, line(page.Note.Text)
	}
	if r.Stdout, err = readOutput(filepath.Join(f.dir(id), shim.StdoutFile), sizes[0]); err != nil {
		return 0, Result{}, err
	}
	r.Stderr, err = readOutput(filepath.Join(f.dir(id), shim.StderrFile), sizes[1])
	if err == nil && state == CutShort {
		endSession(page)
	}
	return state, r, err
}

// notBegun returns the result of an attempt whose shim was started and did not begin.
// If its files were removed meanwhile, that is unknown: it may have run, or run yet.
func (f attemptDirs) notBegun(id ID, why string) Result {
	if _, err := os.Lstat(f.specPath(id)); errors.Is(err, fs.ErrNotExist) {
		return Result{Outcome: Unknown, Code: -1, Error: "the attempt's files were removed while it was running"}
	}
	return notStarted(why)
}

// claim locks the spec file of an attempt and reads its first page. held is true, and the page empty, if
// the shim has the lock. If the attempt has not begun, claim withdraws it by emptying the file: a shim
// that the service manager starts late then runs nothing.
func (f attemptDirs) claim(id ID) (page record.Page, held bool, err error) {
	file, err := os.OpenFile(f.specPath(id), os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return record.Page{}, false, nil
	}
	if err != nil {
		return record.Page{}, false, err
	}
	defer file.Close()
	err = flock.TryLock(file)
	if errors.Is(err, flock.ErrTaken) {
		return record.Page{}, true, nil
	}
	if err == nil {
		page, err = readPage(file)
	}
	if err == nil && page.Mark == nil && page.Result == nil {
		err = file.Truncate(0)
	}
	return page, false, err
}

// readPage reads the first page of an attempt's file, without the lock. It is empty for an attempt
// without files.
func (f attemptDirs) readPage(id ID) (record.Page, error) {
	file, err := os.Open(f.specPath(id))
	if errors.Is(err, fs.ErrNotExist) {
		return record.Page{}, nil
	}
	if err != nil {
		return record.Page{}, err
	}
	defer file.Close()
	return readPage(file)
}

// Hung returns the processes of the attempt's command that should have ended
// and cannot be killed, or nil if there are none or nothing runs.
func (f attemptDirs) Hung(id ID) (*Hung, error) {
	page, err := f.readPage(id)
	if err != nil || page.Hung == nil || page.Result != nil {
		return nil, err
	}
	h := page.Hung
	return &Hung{Since: unixMilli(h.Since), TimedOut: h.TimedOut, Processes: line(h.Text)}, nil
}

// line escapes text of the shim for a terminal: program names may have any bytes.
func line(text string) string {
	return strings.NewReplacer("\n", `\x0a`, "\t", `\x09`).Replace(Output{Head: []byte(text), Size: int64(len(text))}.String())
}

// readPage reads the first page of the file. It is empty if the file is shorter.
func readPage(file *os.File) (record.Page, error) {
	page, err := readAt(file, 0, record.PageSize)
	if err != nil {
		return record.Page{}, err
	}
	return record.DecodePage(page)
}

// unixMilli returns the zero time for 0.
func unixMilli(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

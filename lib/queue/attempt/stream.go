package attempt

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sockets"
)

// Streamer runs commands outside the queue, several at a time, and hands their pipes to the caller. They run under the shim
// as entries do. With a service manager, each shim is a unit iwx-exec-*.service.
//
// If this process ends, the commands go on until their time limit, and their shims take over reading the output.
type Streamer struct {
	shims *Shims
	last  atomic.Uint64
}

// NewStreamer returns a streamer that has its files in dir, and removes those of ended commands. units may be nil.
func NewStreamer(dir, shim string, units Units) (*Streamer, error) {
	shims, err := NewChild(dir, shim)
	if err != nil {
		return nil, err
	}
	shims.units = units
	s := &Streamer{shims: shims}
	ids, err := shims.List()
	for _, id := range ids {
		s.last.Store(max(s.last.Load(), id.Seq))
		if runs, _ := shims.shimRuns(id); !runs {
			err = errors.Join(err, shims.Remove(id))
		}
	}
	return s, err
}

// Close ends the idle shim. Commands go on.
func (s *Streamer) Close() error { return s.shims.Close() }

// Stream is a command that a Streamer has started.
type Stream struct {
	Running
	Stdin   *os.File // nil if it has no input
	Outputs [2]*Pipe // standard output and standard error
	id      ID
	dirs    attemptDirs
}

// Start starts a command, and does not wait for it. With input, it reads from Stream.Stdin instead of spec.Stdin. After an
// error, or if ctx ends first, nothing runs. The caller closes the stream.
func (s *Streamer) Start(ctx context.Context, spec Spec, input bool) (_ *Stream, err error) {
	stream := &Stream{id: ID{Seq: s.last.Add(1), Attempt: 1}, dirs: s.shims.attemptDirs}
	file, err := s.shims.create(ctx, stream.id, &spec)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	defer func() {
		if err != nil {
			stream.Close()
		}
	}()

	// The shim gets both ends of each output, and the reading end of the input.
	var passed []int
	for i := range 3 {
		if i == 2 && !input {
			break
		}
		var ends [2]int
		if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
			return nil, os.NewSyscallError("pipe", err)
		}
		own, other := ends[i/2], ends[1-i/2]
		defer unix.Close(other)
		_ = unix.SetNonblock(own, true) // for deadlines; it cannot fail on a new pipe
		if i == 2 {
			stream.Stdin, passed = os.NewFile(uintptr(own), "input"), append(passed, other)
		} else {
			stream.Outputs[i], passed = &Pipe{file: os.NewFile(uintptr(own), "output"), left: -1}, append(passed, own, other)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, shimWait)
	defer cancel()
	unit := "iwx-exec-" + strings.ToLower(rand.Text()[:10]) + ".service"
	p, err := s.shims.handOver(ctx, s.shims.takeIdle(), unit, stream.id, file, passed...)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", s.shims.shim, err)
	}
	stream.Running = inBackground(func() (Result, error) { return s.shims.follow(stream.id, p) })
	return stream, nil
}

// shimWait limits the start of a shim.
const shimWait = 30 * time.Second

// Stop is Runner.Stop for this command.
func (s *Stream) Stop(reason string) error { return s.dirs.Stop(s.id, reason) }

// Close closes the pipes and removes the files of a command that has ended.
func (s *Stream) Close() error {
	s.Stdin.Close() // A nil file has nothing to close.
	for _, p := range s.Outputs {
		if p != nil {
			p.file.Close()
		}
	}
	return s.dirs.Remove(s.id)
}

// Pipe is an output of a command.
type Pipe struct {
	file *os.File
	left int // bytes to read after End; -1 before
}

// End makes Read return io.EOF after what the pipe holds now. Call it when the command has ended: it may have passed the
// pipe to a process that lives on. It may be called during a Read.
func (p *Pipe) End() { _ = p.file.SetReadDeadline(time.Unix(1, 0)) }

// Read implements io.Reader.
func (p *Pipe) Read(b []byte) (n int, err error) {
	if p.left < 0 {
		if n, err = p.file.Read(b); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		err = sockets.Control(p.file, func(fd int) (err error) { p.left, err = unix.IoctlGetInt(fd, unix.TIOCINQ); return err })
		if err = errors.Join(err, p.file.SetReadDeadline(time.Time{})); err != nil {
			return 0, err
		}
	}
	if p.left == 0 {
		return 0, io.EOF
	}
	n, err = p.file.Read(b[:min(len(b), p.left)])
	p.left -= n
	return n, err
}

package command

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
)

// linger is how long the children of a program that has exited may still write to its output, unless WaitDelay is longer.
const linger = time.Second

// Execute is like cmd.Run, but it does not wait for children that keep the program's output open, and it delivers
// everything that the program itself wrote. WaitDelay alone cannot do both: on a busy machine, it may expire before
// the output has been read.
func Execute(cmd *exec.Cmd) (err error) {
	var streams []*stream
	shared := cmd.Stdout == cmd.Stderr
	for _, target := range []*io.Writer{&cmd.Stdout, &cmd.Stderr} {
		switch {
		case shared && target == &cmd.Stderr:
			cmd.Stderr = cmd.Stdout
		case *target != nil && err == nil:
			var s *stream
			if s, err = newStream(*target); err == nil {
				streams, *target = append(streams, s), s.w
			}
		}
	}
	cmd.WaitDelay = max(cmd.WaitDelay, linger)
	if err == nil {
		if err = cmd.Run(); errors.Is(err, exec.ErrWaitDelay) { // Only its input was left.
			err = nil
		}
	}
	for _, s := range streams {
		s.w.Close()
		defer time.AfterFunc(cmd.WaitDelay, s.interrupt).Stop()
	}
	for _, s := range streams {
		err = cmp.Or(err, <-s.copied)
	}
	return err
}

// Capture is like cmd.Output, with the guarantees of Execute.
func Capture(cmd *exec.Cmd) ([]byte, error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, cmp.Or[io.Writer](cmd.Stderr, &stderr)
	err := Execute(cmd)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		exit.Stderr = stderr.Bytes()
	}
	return stdout.Bytes(), err
}

// stream is a pipe from a program to a writer.
type stream struct {
	r, w   *os.File
	copied chan error
}

func newStream(to io.Writer) (s *stream, err error) {
	s = &stream{copied: make(chan error, 1)}
	if s.r, s.w, err = os.Pipe(); err != nil {
		return nil, err
	}
	go func() { s.copied <- panics.Catch(func() error { return s.copy(to) }) }()
	return s, nil
}

// interrupt stops waiting for more output. It has no effect once the copy has ended.
func (s *stream) interrupt() { _ = s.r.SetReadDeadline(time.Unix(1, 0)) }

// copy ends at the end of the output, or when it is interrupted. By then the program has exited, so the rest of its
// output is in the pipe.
func (s *stream) copy(to io.Writer) error {
	defer s.r.Close()
	if _, err := io.Copy(to, s.r); !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	unread, err := unix.IoctlGetInt(int(s.r.Fd()), unix.TIOCINQ)
	if err = cmp.Or(err, s.r.SetReadDeadline(time.Time{})); err == nil {
		_, err = io.CopyN(to, s.r, int64(unread))
	}
	return err
}

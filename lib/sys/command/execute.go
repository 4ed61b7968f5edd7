package command

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"reflect"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
)

const (
	linger    = time.Second // how long the children of a program that has exited may still write to its output
	maxStderr = 64 << 10    // bytes at the end of standard error that Capture keeps
)

// Start is like cmd.Start, and returns a replacement for cmd.Wait. That function does not wait for children that keep
// the program's output open, yet it delivers everything that the program itself wrote. WaitDelay cannot do both: on a
// busy machine, it may expire before the output has been read. As with cmd.Wait, cmd.Stdin must not block unless it
// is a file.
func Start(cmd *exec.Cmd) (wait func() error, err error) {
	var streams []*stream
	connect := func(to io.Writer) io.Writer {
		if _, isFile := to.(*os.File); isFile || to == nil || err != nil {
			return to
		}
		s := &stream{}
		if s.r, s.w, err = os.Pipe(); err == nil {
			streams = append(streams, s)
			s.copied = panics.Start(func() error { return s.copy(to) })
		}
		return s.w
	}
	shared := reflect.ValueOf(cmd.Stdout).Comparable() && cmd.Stdout == cmd.Stderr
	if cmd.Stdout = connect(cmd.Stdout); shared {
		cmd.Stderr = cmd.Stdout
	} else {
		cmd.Stderr = connect(cmd.Stderr)
	}
	if cmd.Stdin != nil {
		cmd.WaitDelay = cmp.Or(cmd.WaitDelay, linger) // A child may keep the input open too.
	}
	if err == nil {
		err = cmd.Start()
	}
	for _, s := range streams {
		s.w.Close()
	}
	if err != nil {
		for _, s := range streams {
			s.interrupt()
			<-s.copied // Even an empty copy touches the caller's writer.
		}
		return nil, err
	}
	return func() error {
		err := cmd.Wait()
		if errors.Is(err, exec.ErrWaitDelay) { // Only input was left.
			err = nil
		}
		for _, s := range streams {
			defer time.AfterFunc(linger, s.interrupt).Stop()
		}
		for _, s := range streams {
			err = cmp.Or(err, <-s.copied)
		}
		return err
	}, nil
}

// Execute is like cmd.Run, with the guarantees of Start.
func Execute(cmd *exec.Cmd) error {
	wait, err := Start(cmd)
	if err != nil {
		return err
	}
	return wait()
}

// Capture is like cmd.Output, with the guarantees of Start.
func Capture(cmd *exec.Cmd) ([]byte, error) {
	var stdout bytes.Buffer
	var stderr Tail
	cmd.Stdout, cmd.Stderr = &stdout, cmp.Or[io.Writer](cmd.Stderr, &stderr)
	err := Execute(cmd)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		exit.Stderr = stderr
	}
	return stdout.Bytes(), err
}

// Tail keeps the last maxStderr bytes that are written to it.
type Tail []byte

// Write implements io.Writer.
func (t *Tail) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	*t = (*t)[max(0, len(*t)-maxStderr):]
	return len(p), nil
}

// stream is a pipe for a program's output.
type stream struct {
	r, w   *os.File
	rest   io.Reader // what the pipe held when it was interrupted
	copied <-chan error
}

func (s *stream) copy(to io.Writer) error {
	defer s.r.Close()
	_, err := io.Copy(to, s)
	return err
}

// interrupt ends the stream after what the pipe holds. Once the program has exited, that is the rest of its output.
func (s *stream) interrupt() { _ = s.r.SetReadDeadline(time.Unix(1, 0)) }

func (s *stream) Read(p []byte) (int, error) {
	if s.rest != nil {
		return s.rest.Read(p)
	}
	n, err := s.r.Read(p)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	unread, err := unix.IoctlGetInt(int(s.r.Fd()), unix.TIOCINQ)
	s.rest = io.LimitReader(s.r, int64(unread))
	return n, cmp.Or(err, s.r.SetReadDeadline(time.Time{}))
}

// Lines is a writer for a program's output that passes on each complete line, without its newline.
type Lines struct {
	Each    func(line string)
	Longest int // Unless it is 0, lines are cut to so many bytes.
	line    []byte
}

// Write implements io.Writer.
func (w *Lines) Write(data []byte) (int, error) {
	for part := range bytes.Lines(data) {
		text, complete := bytes.CutSuffix(part, []byte("\n"))
		if w.Longest > 0 {
			text = text[:min(len(text), w.Longest-len(w.line))]
		}
		if w.line = append(w.line, text...); complete {
			w.Each(string(w.line))
			w.line = w.line[:0]
		}
	}
	return len(data), nil
}

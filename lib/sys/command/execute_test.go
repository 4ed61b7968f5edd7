package command

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// slowWriter takes its first bytes as late as a process on a busy machine might.
type slowWriter struct{ got bytes.Buffer }

func (w *slowWriter) Write(p []byte) (int, error) {
	if w.got.Len() == 0 {
		time.Sleep(2 * linger)
	}
	return w.got.Write(p)
}

func TestSlowReaderLosesNothing(t *testing.T) {
	t.Parallel()
	var out slowWriter
	cmd := New(t.Context(), "head", "-c", "60000", "/dev/zero") // This fits into the pipe, but not into one read.
	cmd.Stdout = &out
	if err := Execute(cmd); err != nil || out.got.Len() != 60000 {
		t.Errorf("%d bytes, %v", out.got.Len(), err)
	}
}

func TestChildKeepsTheStreamsOpen(t *testing.T) {
	t.Parallel()
	for name, child := range map[string]string{"quiet": "sleep 600", "noisy": "while echo more; do sleep 0.1; done >&2"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, err := Filter(t.Context(), strings.Repeat("unread", 1<<20), "sh", "-c", "exec 3<&0; "+child+" & echo $!")
			pid, _ := strconv.Atoi(out)
			if err != nil || pid <= 0 {
				t.Fatalf("%q, %v", out, err)
			}
			if name == "quiet" {
				if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
					t.Errorf("the child was no longer running: %v", err)
				}
			}
		})
	}
}

func TestFailureKeepsTheOutput(t *testing.T) {
	const script = "echo one; echo two >&2; echo three; exit 3"
	out, err := Run(t.Context(), "sh", "-c", script)
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.ExitCode() != 3 || string(exit.Stderr) != "two\n" || string(out) != "one\nthree\n" {
		t.Errorf("%q, %v", out, err)
	}
	if all, err := Messages(New(t.Context(), "sh", "-c", script)); err == nil || all != "one\ntwo\nthree\n" {
		t.Errorf("%q, %v", all, err)
	}
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestWriterFails(t *testing.T) {
	cmd := New(t.Context(), "echo", "lost")
	cmd.Stdout = fullDisk{}
	if err := Execute(cmd); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("%v", err)
	}
	cmd = New(t.Context(), "yes")
	cmd.Stdout = fullDisk{}
	if Execute(cmd) == nil {
		t.Error("a program whose output was lost has succeeded")
	}
}

func TestOnlyTheEndOfStderrIsKept(t *testing.T) {
	_, err := Run(t.Context(), "sh", "-c", "head -c 2000000 /dev/zero >&2; echo why >&2; exit 1")
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || len(exit.Stderr) != maxStderr || !bytes.HasSuffix(exit.Stderr, []byte("why\n")) {
		t.Errorf("%v", err)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// A package manager must not be killed, however long it takes to stop.
func TestSlowStopIsAwaited(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cmd := New(ctx, "sh", "-c", "trap 'sleep 2; exit 7' TERM; echo ready; while sleep 0.1; do :; done")
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stdout = writerFunc(func(p []byte) (int, error) { cancel(); return len(p), nil })
	cmd.Stderr = cmd.Stdout
	if err := Execute(cmd); cmd.ProcessState.ExitCode() != 7 {
		t.Errorf("%v", err)
	}
}

// copyCounter counts the copies to it that have ended.
type copyCounter struct {
	io.Writer
	ended atomic.Int32
}

func (c *copyCounter) ReadFrom(r io.Reader) (int64, error) {
	defer c.ended.Add(1)
	return io.Copy(io.Discard, r)
}

func TestFailedStartLeavesTheWriterAlone(t *testing.T) {
	var out copyCounter
	for n := range int32(100) {
		cmd := exec.Command("iwx-no-such-program")
		cmd.Stdout = &out
		if err := Execute(cmd); !errors.Is(err, exec.ErrNotFound) || out.ended.Load() != n+1 {
			t.Fatalf("%v, and %d of %d copies have ended", err, out.ended.Load(), n+1)
		}
	}
}

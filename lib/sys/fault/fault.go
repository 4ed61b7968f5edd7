// Package fault is the error of iwx: what went wrong, the next command to run,
// and the exit code that a script sees.
//
// An error without a fault in its chain is an ordinary failure (exit code 1)
// without a hint. Faults wrap like any error: the outermost hint and code win.
package fault

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Code is a process exit code. The numbers are the same in every tool of the
// suite and are documented in iwx(7).
type Code int

// The exit codes of every tool. A daemon never exits with Usage: the Go runtime also
// exits with 2, after a panic, a fatal error, SIGQUIT and SIGABRT, the signal of
// systemd's watchdog.
const (
	OK        Code = 0   // done, or nothing to do
	Failed    Code = 1   // failed
	Usage     Code = 2   // wrong usage or configuration
	Unhealthy Code = 3   // the tool works, and has found a problem
	Busy      Code = 4   // busy or unreachable, try again
	Config    Code = 78  // a daemon: wrong usage or configuration; no restart until it is fixed (EX_CONFIG, sysexits(3))
	TimedOut  Code = 124 // timed out; the message says whether the work goes on
	Internal  Code = 125 // iwx itself failed inside iwx-queue run
)

// Error is an error with an exit code and a hint.
type Error struct {
	Code Code   // zero means: take the wrapped error's, else Failed
	Hint string // the next command to run, or ""
	Err  error  // never nil
}

// Error returns the text of the wrapped error, without the hint.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the wrapped error.
func (e *Error) Unwrap() error { return e.Err }

// New returns an error with an exit code; format and args are as in
// fmt.Errorf, %w included. With code 0 the code is that of what %w wraps.
func New(code Code, format string, args ...any) error {
	return &Error{Code: code, Err: fmt.Errorf(format, args...)}
}

// Errorf returns an error without an exit code of its own: it has that of what %w wraps, else Failed.
func Errorf(format string, args ...any) error { return New(0, format, args...) }

// Wrap puts what was being done in front of err, as "TEXT: ERR". It returns nil for nil.
func Wrap(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), err)
}

// Hint wraps err with the next command to run. Hint of nil is nil.
func Hint(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return &Error{Hint: fmt.Sprintf(format, args...), Err: err}
}

// WithCode wraps err with an exit code. WithCode of nil is nil.
func WithCode(err error, code Code) error {
	if err == nil {
		return nil
	}
	return &Error{Code: code, Err: err}
}

// CodeOf returns the exit code of err: that of the outermost fault in its
// chain that has one, OK for nil, else Failed.
func CodeOf(err error) Code {
	if err == nil {
		return OK
	}
	for e := (*Error)(nil); errors.As(err, &e); err = e.Err {
		if e.Code != 0 {
			return e.Code
		}
	}
	return Failed
}

// HintOf returns the hint of the outermost fault in err's chain that has one,
// or "". For a full disk there is always one.
func HintOf(err error) string {
	for e, rest := (*Error)(nil), err; errors.As(rest, &e); rest = e.Err {
		if e.Hint != "" {
			return e.Hint
		}
	}
	if !errors.Is(err, syscall.ENOSPC) {
		return ""
	}
	if file := (*fs.PathError)(nil); errors.As(err, &file) {
		return "free up space: df " + filepath.Dir(file.Path)
	}
	return "free up space: df"
}

// Message returns the text of err for an administrator, without the terms of Go's
// libraries: "open x.pem: no such file or directory" becomes "x.pem does not exist",
// and "context deadline exceeded" becomes "timed out waiting for a response". Use WithTimeout where the
// text can name what did not answer, and the time limit.
func Message(err error) string {
	text := err.Error()
	each(err, func(one error) {
		plain := ""
		switch e := one.(type) {
		case *fs.PathError:
			plain = plainPath(e.Path, e.Err)
		case *os.LinkError:
			plain = plainPath(e.New, e.Err)
		case *net.OpError:
			if e.Addr != nil && e.Err != nil {
				plain = e.Addr.String() + ": " + Cause(e.Err).Error()
			}
		}
		if plain != "" {
			text = strings.ReplaceAll(text, one.Error(), plain)
		}
	})
	return strings.NewReplacer(
		context.DeadlineExceeded.Error(), "timed out waiting for a response",
		os.ErrDeadlineExceeded.Error(), "timed out waiting for a response",
		context.Canceled.Error(), "interrupted",
		net.ErrClosed.Error(), "the connection was closed",
		"signal: killed", "it was killed",
	).Replace(text)
}

// Shorten cuts a message of more than most bytes, and ends it with an ellipsis.
func Shorten(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:most], "") + "…"
}

// each calls use for err and for every error that it wraps, the outermost first.
func each(err error, use func(error)) {
	use(err)
	switch e := err.(type) {
	case interface{ Unwrap() error }:
		if inner := e.Unwrap(); inner != nil {
			each(inner, use)
		}
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			each(inner, use)
		}
	}
}

// plainPath describes what is wrong with a file.
func plainPath(path string, err error) string {
	switch {
	case path == "":
		return "the file name is empty"
	case errors.Is(err, fs.ErrNotExist):
		return path + " does not exist"
	}
	return path + ": " + Cause(err).Error()
}

// Cause returns the kernel's error for a failed system call, without the call and its path. Other errors stay as they are.
func Cause(err error) error {
	if number, ok := errors.AsType[syscall.Errno](err); ok {
		return number
	}
	return err
}

// WithTimeout is context.WithTimeout, and names the work in the error that ExplainTimeout
// returns: "apache2ctl -t did not answer within 1m0s" for what "apache2ctl -t".
func WithTimeout(parent context.Context, limit time.Duration, what string) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(parent, limit, New(TimedOut, "%s did not respond within %s", what, limit))
}

// ExplainTimeout replaces an error that came after the time limit of WithTimeout by an error
// that says so. It returns other errors, and nil, unchanged.
func ExplainTimeout(ctx context.Context, err error) error {
	var late *Error
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) && errors.As(context.Cause(ctx), &late) {
		return late
	}
	return err
}

// ErrUnfinished is returned by a verb that a signal has interrupted halfway, and that continues when it is run again.
var ErrUnfinished = fmt.Errorf("unfinished: %w", context.Canceled)

// ErrReported stands for a failure that the user has already been told about. A tool exits without printing it.
var ErrReported = errors.New("already reported")

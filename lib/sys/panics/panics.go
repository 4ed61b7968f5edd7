// Package panics catches the panic of one unit of work where the work began: a
// probe, a request or an item of a profile fails with an error, and the daemon goes
// on.
//
// A caught panic is an error of type *Panic. It is logged once, with its stack, even
// if several callers pass it to Log. A log with a [Counter] counts it.
//
// Do not use it for work whose state a panic may corrupt: a panic in the loop of a
// daemon's member ends the daemon, and the service manager starts it again.
package panics

import (
	"errors"
	"fmt"
	stdlog "log"
	"log/slog"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
)

// Panic is the error of work that panicked.
type Panic struct {
	Value any    // the value given to panic
	Place string // the function that panicked: "iwx/lib/lb/health.article (dialog.go:150)"
	Stack string // the place, and the functions that led there: "PLACE < PLACE < …"

	logged atomic.Bool
}

// Error returns the value of the panic as an error message.
func (p *Panic) Error() string { return fmt.Sprintf("internal error: panic: %v", p.Value) }

// Unwrap returns the value of the panic if that is an error.
func (p *Panic) Unwrap() error {
	err, _ := p.Value.(error)
	return err
}

// Catch runs f and returns its error, or a *Panic if f panics. A *Panic that another
// goroutine raises again with panic(err) keeps the place where it first happened.
func Catch(f func() error) (err error) {
	defer func() {
		switch v := recover().(type) {
		case nil:
		case *Panic:
			err = v
		default:
			err = newPanic(v)
		}
	}()
	return f()
}

// Try is Catch, and also logs the panic. work names the unit of work in the log:
// "probe of web2 imap".
func Try(log *slog.Logger, work string, f func() error) error {
	err := Catch(f)
	Log(log, work, err)
	return err
}

// Log logs the panic that err is or wraps, unless it is logged already. It ignores any
// other error, which the caller handles. log may be nil, as in a tool, which prints the
// error.
func Log(log *slog.Logger, work string, err error) {
	if p, ok := errors.AsType[*Panic](err); ok && log != nil && p.logged.CompareAndSwap(false, true) {
		log.Error("a panic was caught", "work", work, keyPanic, p, "stack", p.Stack)
	}
}

// keyPanic is the attribute of a log record that holds a *Panic.
const keyPanic = "panic"

// maxFrames limits a stack, such as that of an endless recursion.
const maxFrames = 64

// newPanic returns a Panic for the value that recover returned, with the stack of the code that panicked.
// Call it from the deferred function that recovered: it takes the frames after runtime.gopanic, without
// the leading ones of the runtime.
func newPanic(value any) *Panic {
	pcs := make([]uintptr, maxFrames)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(0, pcs)])
	var places []string
	afterGopanic := false
	for {
		f, more := frames.Next()
		if afterGopanic && (len(places) > 0 || !strings.HasPrefix(f.Function, "runtime.")) {
			places = append(places, fmt.Sprintf("%s (%s:%d)", f.Function, f.File[strings.LastIndexByte(f.File, '/')+1:], f.Line))
		}
		afterGopanic = afterGopanic || f.Function == "runtime.gopanic"
		if !more {
			break
		}
	}
	p := &Panic{Value: value, Stack: strings.Join(places, " < ")}
	p.Place, _, _ = strings.Cut(p.Stack, " < ")
	return p
}

// Handler serves requests with h. If h panics, it logs the panic and closes the
// connection. The peer gets no answer or a truncated one, which it can recognize as
// such. A panic with http.ErrAbortHandler, by which a handler aborts (net/http), is not
// logged.
func Handler(log *slog.Logger, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := Catch(func() error { h.ServeHTTP(w, r); return nil })
		if err == nil {
			return
		}
		if !errors.Is(err, http.ErrAbortHandler) {
			Log(log, fmt.Sprintf("request %s %.200q", r.Method, r.URL.Path), err)
		}
		panic(http.ErrAbortHandler)
	})
}

// ErrorLog returns the ErrorLog of an http.Server. It drops failed TLS handshakes,
// which any stranger can cause. It logs a panic that the server itself caught, outside
// of its handler, like any other panic.
func ErrorLog(log *slog.Logger) *stdlog.Logger { return stdlog.New(errorLog{log}, "", 0) }

type errorLog struct{ log *slog.Logger }

// Write logs one message: the server's logger makes one call for each.
func (l errorLog) Write(text []byte) (int, error) {
	first, rest, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
	switch {
	case strings.HasPrefix(first, "http: TLS handshake error "):
	case strings.HasPrefix(first, "http: panic serving "):
		Log(l.log, "HTTP connection", &Panic{Value: first, Place: placeIn(rest), Stack: rest})
	default:
		l.log.Warn("HTTP server error", "error", first)
	}
	return len(text), nil
}

// placeIn returns the function that panicked, from a stack of debug.Stack: the first
// function after the last "panic(" that is not in the runtime.
func placeIn(stack string) (place string) {
	after := false
	for line := range strings.Lines(stack) {
		switch {
		case strings.HasPrefix(line, "panic("):
			after, place = true, ""
		case after && place == "" && !strings.HasPrefix(line, "\t") && !strings.HasPrefix(line, "runtime."):
			place = line[:max(0, strings.LastIndexByte(line, '('))]
		}
	}
	return place
}

// Start runs f in a goroutine. The channel receives its error or panic once; nobody has to wait for that.
func Start(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- Catch(f) }()
	return done
}

// Each calls f concurrently for 0 to n-1, at most limit at a time, and returns the error or panic of each call.
func Each(n, limit int, f func(i int) error) []error {
	errs, turns := make([]error, n), make(chan struct{}, limit)
	var calls sync.WaitGroup
	for i := range n {
		turns <- struct{}{}
		calls.Go(func() { errs[i] = Catch(func() error { return f(i) }); <-turns })
	}
	calls.Wait()
	return errs
}

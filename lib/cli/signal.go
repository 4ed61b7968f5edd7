package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// interrupted is the cause of a context that a signal cancelled.
type interrupted struct{ signal syscall.Signal }

func (i interrupted) Error() string {
	if i.signal == syscall.SIGINT {
		return "interrupted"
	}
	return "interrupted (" + i.signal.String() + ")"
}

// interruptions cancels the context of a verb where the process would otherwise be killed, so that the verb can undo
// its work.
type interruptions struct {
	cancel               context.CancelCauseFunc
	stops, hangup, pipes chan os.Signal
	ended                chan struct{}
}

// catchSignals catches SIGINT and SIGTERM once; a second one ends the process. It also makes a write to a broken pipe
// an error, not a fatal signal.
func catchSignals(cancel context.CancelCauseFunc) *interruptions {
	i := &interruptions{cancel, make(chan os.Signal, 1), make(chan os.Signal, 1), make(chan os.Signal, 1), make(chan struct{})}
	signal.Notify(i.stops, syscall.SIGINT, syscall.SIGTERM)
	signal.Notify(i.pipes, syscall.SIGPIPE) // Sockets raise it too, so nothing reads this channel.
	go func() {
		for {
			select {
			case s := <-i.stops:
				signal.Stop(i.stops)
				cancel(interrupted{s.(syscall.Signal)})
			case <-i.hangup:
				// Both the shell and the kernel send it. The second one must not kill the programs that clean up.
				signal.Ignore(syscall.SIGHUP)
				cancel(interrupted{syscall.SIGHUP})
			case <-i.ended:
				return
			}
		}
	}()
	return i
}

// catchHangup makes a lost terminal cancel the verb too, except under nohup(1).
func (i *interruptions) catchHangup() {
	if !signal.Ignored(syscall.SIGHUP) {
		disarmHangup()
		signal.Notify(i.hangup, syscall.SIGHUP)
	}
}

// disarmHangup makes later calls of signal.Ignore safe. For a signal that arrives during such a call, Go takes the
// action that was set before it installed its handler, and that must not be the default one, which kills.
var disarmHangup = sync.OnceFunc(func() {
	signal.Ignore(syscall.SIGHUP)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
})

// outputFailed cancels the verb if the reader of its results has gone. Losing the reader of standard error only loses
// messages.
func (i *interruptions) outputFailed(err error) {
	if errors.Is(err, syscall.EPIPE) {
		i.cancel(interrupted{syscall.SIGPIPE})
	}
}

// end gives all signals but SIGHUP their default effect again. If the reader of stdout has gone, the process then dies
// of SIGPIPE, as other programs in a pipeline do.
func (i *interruptions) end(ctx context.Context, stdout io.Writer) {
	signal.Stop(i.stops)
	signal.Stop(i.hangup)
	signal.Stop(i.pipes)
	close(i.ended)
	if errors.Is(context.Cause(ctx), interrupted{syscall.SIGPIPE}) {
		_, _ = io.WriteString(stdout, "\n")
	}
}

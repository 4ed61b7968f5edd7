package adhoc

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/replay"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Executor runs the orders on a server. It is safe for concurrent use.
type Executor struct {
	Streamer func() (*attempt.Streamer, error)
	Spec     func(id string, c *queue.Command) (attempt.Spec, error) // resolves the user and the environment
	Now      func() time.Time
	Log      *slog.Logger
}

// Serve implements channel.Service.
func (e *Executor) Serve(ctx context.Context, in io.Reader, out io.Writer) error {
	sinceAccepted := wait.Stopwatch()
	var o order
	if err := channel.ReadJSON(in, &o); err != nil {
		return err
	}
	refuse := func(err error) error {
		return channel.WriteJSON(out, cluster.Attempt{Outcome: cluster.OutcomeFailed, Code: int(fault.Internal), Error: err.Error()})
	}
	if sinceAccepted() > orderWait {
		return refuse(errors.New("the command arrived too late, and was not run"))
	}
	command, err := queue.DecodeCommand(o.Command)
	if err != nil {
		return refuse(err)
	}
	spec, err := e.Spec(o.ID, command)
	if err != nil {
		return refuse(err)
	}
	streamer, err := e.Streamer()
	if err != nil {
		return refuse(err)
	}

	// Follow the tool from now on: it may give up while the shim starts.
	wanted, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	input := make(chan []byte, 1)
	e.spawn(func() { listen(in, o.Input, input, stop) })
	e.Log.Info("running a command outside the queue", "id", o.ID, "by", command.QueuedBy, "user", command.User, "command", fault.Shorten(publicLine(command), 1000))
	stream, err := streamer.Start(wanted, spec, o.Input)
	if err != nil {
		return refuse(err)
	}
	if o.Input {
		e.spawn(func() { feed(wanted, stream.Stdin, input, out) })
	}
	var copying sync.WaitGroup
	for i, kind := range []byte{kindStdout, kindStderr} {
		copying.Add(1)
		e.spawn(func() { defer copying.Done(); forward(stream.Outputs[i], kind, out) })
	}

	result, err := await(ctx, wanted, stream, spec.Timeout)
	if ctx.Err() != nil {
		return ctx.Err() // The daemon ends, and leaves the command to its shim.
	}
	for _, pipe := range stream.Outputs {
		pipe.End()
	}
	copying.Wait()
	if err != nil {
		result = attempt.Result{Outcome: attempt.Unknown, Code: -1, Error: err.Error()}
	}
	result.Stdout, result.Stderr = attempt.Output{}, attempt.Output{}
	err = channel.WriteJSON(out, replay.WithResult(cluster.Attempt{Limit: spec.Timeout.Milliseconds()}, result, e.Now()))
	return errors.Join(err, stream.Close())
}

func (e *Executor) spawn(work func()) {
	go func() { _ = panics.Try(e.Log, "iwx-node exec", func() error { work(); return nil }) }()
}

// errAbandoned is the reason to stop a command.
var errAbandoned = errors.New("interrupted on the manager")

// listen passes on the tool's input, and calls stop when the tool ends the call. A lost connection does not stop the
// command, which may be restarting this daemon or the network, unless that cuts its input short.
func listen(in io.Reader, inputOpen bool, input chan<- []byte, stop func(error)) {
	for {
		_, data, err := channel.ReadFrame(in, nil)
		if err != nil {
			if inputOpen || err == io.EOF || err == io.ErrUnexpectedEOF {
				stop(errAbandoned)
			}
			return
		}
		inputOpen = len(data) > 0
		select {
		case input <- data:
		default: // The tool has not waited for kindTaken.
			stop(errAbandoned)
			return
		}
	}
}

// feed writes the input to the command. If ctx ends, the command must not see an end of its input.
func feed(ctx context.Context, stdin io.WriteCloser, input <-chan []byte, out io.Writer) {
	for {
		select {
		case <-ctx.Done():
			return
		case data := <-input:
			if len(data) == 0 {
				stdin.Close()
				return
			}
			_, _ = stdin.Write(data) // A command need not read its input.
			_ = channel.WriteFrame(out, kindTaken, make([]byte, channel.HeaderSize))
		}
	}
}

// forward sends an output to the tool. It reads on if the connection is lost, so that the command can finish.
func forward(pipe io.Reader, kind byte, out io.Writer) {
	frame := make([]byte, channel.HeaderSize+512) // Most commands write little or nothing.
	for {
		n, err := pipe.Read(frame[channel.HeaderSize:])
		if n > 0 && channel.WriteFrame(out, kind, frame[:channel.HeaderSize+n]) != nil {
			out = io.Discard
		}
		if err != nil {
			return
		}
		if n < chunk && channel.HeaderSize+n == len(frame) {
			frame = make([]byte, channel.HeaderSize+chunk)
		}
	}
}

// await returns the result of a command, and stops that if it is no longer wanted. It fails if the command survives
// SIGKILL, and when ctx ends.
func await(ctx, wanted context.Context, stream *attempt.Stream, timeout time.Duration) (attempt.Result, error) {
	limited, giveUp := context.WithCancel(ctx)
	defer giveUp()
	if timeout > 0 {
		defer time.AfterFunc(timeout+attempt.KillAfter+hungAfter, giveUp).Stop()
	}
	defer context.AfterFunc(wanted, func() {
		if context.Cause(wanted) == errAbandoned && stream.Stop(errAbandoned.Error()) == nil {
			time.AfterFunc(attempt.KillAfter+hungAfter, giveUp)
		}
	})()
	result, err := stream.Wait(limited)
	if err != nil && limited.Err() != nil {
		err = errors.New("the command cannot be killed: it is stuck in the kernel, usually on an unresponsive file system")
	}
	return result, err
}

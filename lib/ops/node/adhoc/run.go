package adhoc

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/replay"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Options say what to run, and where.
type Options struct {
	Servers []string // by name
	Command *queue.Command
	Input   io.Reader // nil: none

	// Output receives what a server writes, by its index in Servers. Calls for different servers overlap, and data is only
	// valid during the call. An error stops the command there, and becomes Result.Error.
	Output func(server int, stderr bool, data []byte) error
}

// OutcomeUnreachable is the outcome for a server that has not received the command, and never will.
const OutcomeUnreachable = "unreachable"

// Result is what has become of the command on one server. Its outputs are empty.
type Result struct {
	Server string
	cluster.Attempt
}

// String describes the outcome: "exit 1", "unreachable: it is not connected".
func (r *Result) String() string {
	switch {
	case r.Outcome == cluster.OutcomeDone:
		return r.Outcome
	case r.Outcome == OutcomeUnreachable || r.Outcome == cluster.OutcomeStopped:
		return r.Outcome + ": " + r.Error
	case r.Error != "":
		return replay.DescribeExit(&r.Attempt) + ": " + r.Error
	}
	return replay.DescribeExit(&r.Attempt)
}

// Run records the command, runs it on the servers, and returns their results when all have ended. When ctx ends, it stops
// the command everywhere, and waits for that. The results are nil if nothing was run.
func Run(caller context.Context, s *local.Server, o Options) ([]Result, error) {
	nodes, err := s.Store.Statuses(caller)
	if err != nil {
		return nil, err
	}
	calls := make([]*call, len(o.Servers))
	for i, name := range o.Servers {
		node := lists.Find(nodes, func(n cluster.Node) bool { return n.Name == name })
		if node == nil && name != s.Identity.Name {
			known := append([]string{s.Identity.Name}, lists.Map(nodes, func(n cluster.Node) string { return n.Name })...)
			return nil, fault.Hint(fault.New(fault.Usage, "no such server %q", name), "servers: %s", human.JoinAtMost(known, 12))
		}
		calls[i] = &call{node: node, taken: wait.NewSignal(), ordered: make(chan struct{}), ended: make(chan struct{}),
			output: func(stderr bool, data []byte) error { return o.Output(i, stderr, data) }}
	}
	body, err := o.Command.Encode()
	if err != nil {
		return nil, err
	}
	record := newRecord(o)
	if err := appendRecord(s.Paths, record); err != nil {
		return nil, fmt.Errorf("nothing was run, because the command cannot be recorded: %w", err)
	}

	ctx, stop := context.WithCancelCause(caller)
	defer stop(nil)
	results := make([]Result, len(calls))
	if o.Input != nil {
		go func() {
			if err := panics.Catch(func() error { return broadcast(o.Input, calls) }); err != nil {
				stop(fmt.Errorf("cannot read the input: %w", err))
			}
		}()
	}
	panics.Each(len(calls), len(calls), func(i int) error {
		defer close(calls[i].ended)
		results[i] = Result{Server: o.Servers[i], Attempt: unknown("internal error")}
		results[i].Attempt = calls[i].run(ctx, s.Run, order{ID: record.ID, Command: body, Input: o.Input != nil})
		return nil
	})
	if err := appendRecord(s.Paths, &Record{ID: record.ID, Result: Summarize(results)}); err != nil {
		s.Warnf("cannot record the result: %v", err)
	}
	if caller.Err() != nil {
		return results, caller.Err()
	}
	return results, context.Cause(ctx)
}

// Summarize returns a line for each outcome among the results: "web1,web2: exit 1".
func Summarize(results []Result) (lines []string) {
	results = slices.Clone(results)
	for len(results) > 0 {
		text, names := results[0].String(), ""
		results = slices.DeleteFunc(results, func(r Result) bool {
			same := r.String() == text
			if same {
				names += "," + r.Server
			}
			return same
		})
		lines = append(lines, names[1:]+": "+text)
	}
	return lines
}

// call is the command on one server.
type call struct {
	node   *cluster.Node // nil: the manager
	output func(stderr bool, data []byte) error

	conn           *net.UnixConn // set when ordered is closed
	ordered, ended chan struct{}
	taken          wait.Signal
}

func unknown(why string) cluster.Attempt {
	return cluster.Attempt{Outcome: cluster.OutcomeUnknown, Code: -1, Error: why}
}

// run sends the order, and passes on the output until the result arrives.
func (c *call) run(ctx context.Context, dir string, o order) cluster.Attempt {
	conn, err := channel.Dial(ctx, dir, c.node, Service)
	if err == nil {
		defer conn.Close()
	}
	switch {
	case ctx.Err() != nil:
		return cluster.Attempt{Outcome: cluster.OutcomeStopped, Code: -1, Error: "it had not started"}
	case err != nil:
		return cluster.Attempt{Outcome: OutcomeUnreachable, Code: -1, Error: err.Error()}
	}
	// Closing this side stops the command. The server gets the time that this may take.
	stop := func() {
		_ = conn.CloseWrite()
		time.AfterFunc(attempt.KillAfter+2*hungAfter, func() { conn.Close() })
	}
	defer context.AfterFunc(ctx, stop)()
	_ = channel.WriteJSON(conn, o) // Reading fails too then.
	c.conn = conn
	close(c.ordered)

	var refused error // by c.output
	for in, data, kind := bufio.NewReader(conn), []byte(nil), byte(0); ; {
		if kind, data, err = channel.ReadFrame(in, data); err != nil {
			return unknown("the connection was lost, and the command may still be running")
		}
		switch {
		case kind == kindTaken:
			c.taken.Set()
		case kind == channel.KindJSON:
			return decodeResult(data, refused)
		case (kind == kindStdout || kind == kindStderr) && refused == nil:
			if refused = c.output(kind == kindStderr, data); refused != nil {
				stop()
			}
		}
	}
}

// decodeResult reads a server's result. If some of its output was refused, it has not succeeded.
func decodeResult(text []byte, refused error) (a cluster.Attempt) {
	outcomes := []string{cluster.OutcomeDone, cluster.OutcomeFailed, cluster.OutcomeTimeout, cluster.OutcomeStopped, cluster.OutcomeUnknown}
	if json.Unmarshal(text, &a) != nil || !slices.Contains(outcomes, a.Outcome) {
		return unknown("its result cannot be read")
	}
	if refused != nil && a.Outcome != cluster.OutcomeUnknown {
		a.Outcome, a.Error = cluster.OutcomeStopped, refused.Error()
	}
	a.Error, a.Note, a.Signal = fault.Shorten(a.Error, attempt.MaxText), fault.Shorten(a.Note, attempt.MaxText), fault.Shorten(a.Signal, 20)
	a.Stdout, a.Stderr = cluster.Output{}, cluster.Output{}
	return a
}

// broadcast sends the input to all calls, at the pace of the slowest.
func broadcast(input io.Reader, calls []*call) error {
	frame := make([]byte, channel.HeaderSize+chunk)
	for {
		n, err := io.ReadAtLeast(input, frame[channel.HeaderSize:], 1)
		if err != nil && err != io.EOF {
			return err
		}
		open := 0
		for _, c := range calls {
			select {
			case <-c.ordered:
				_ = channel.WriteFrame(c.conn, kindInput, frame[:channel.HeaderSize+n]) // Otherwise the call is ending.
			case <-c.ended:
			}
		}
		for _, c := range calls {
			if n == 0 {
				break
			}
			select {
			case <-c.taken:
				open++
			case <-c.ended:
			}
		}
		if open == 0 {
			return nil
		}
	}
}

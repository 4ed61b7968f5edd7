package local

import (
	"context"
	"sync"
	"time"

	"iwx/lib/cli"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// UI is how an operation reports progress and asks questions. In a tool it is the *cli.Context, which documents the
// methods.
type UI interface {
	Printf(format string, args ...any) error
	Notef(format string, args ...any)
	Warnf(format string, args ...any)
	Hint(text string)
	Ask(format string, args ...any) error
	AnnounceIfSlow(step string) (done func())
	Progress() *cli.Progress
}

// Caller is all that an operation knows about the program that runs it. It is part of Server, so an operation needs
// only a context, the server and its options, and a test can run it without a command line.
type Caller struct {
	UI
	Now      func() time.Time
	Operator func() string // names the person at work, for the log
	Cleanup  func(func())  // defers a function until the caller has finished with the server
}

// Confirm asks a yes-or-no question, unless yes has answered it already. It returns nil if the answer is yes.
func (c Caller) Confirm(yes bool, format string, args ...any) error {
	if yes {
		return nil
	}
	return c.Ask(format, args...)
}

// WarnAll prints each text as a warning.
func (c Caller) WarnAll(warnings []string) {
	for _, warning := range warnings {
		c.Warnf("%s", warning)
	}
}

// CallerOf returns the Caller for a tool.
func CallerOf(c *cli.Context) Caller {
	return Caller{UI: c, Now: c.Now, Operator: sync.OnceValue(c.Operator), Cleanup: c.Cleanup}
}

// At returns the server that a tool runs on, without reading its settings or opening its state.
func At(c *cli.Context) *Server {
	attribute(c)
	return &Server{Paths: host.At(c.Root), Caller: CallerOf(c)}
}

// longestCommand limits the command that the log has with a change, in bytes.
const longestCommand = 500

// attribute adds the operator and the command line to the context, so that the log records them with each
// change of the state that this tool makes. The first call modifies c, so it must precede any query: SQLite's driver
// reads the context from goroutines that can outlive the query.
func attribute(c *cli.Context) {
	if state.AuthorOf(c) != nil {
		return
	}
	c.Context = state.WithAuthor(c.Context, sync.OnceValues(func() (string, string) {
		return c.Operator(), fault.Shorten(queue.Join(c.PublicCommand()), longestCommand)
	}))
}

// Concerns is cli.Concerns, for operations.
func Concerns(ctx context.Context, domain string) { cli.Concerns(ctx, domain) }

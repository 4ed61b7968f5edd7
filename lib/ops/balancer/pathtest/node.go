package pathtest

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

// Service is the name of Participant.Test in the channel.
const Service = "path-test"

// Participant is a node's part in the manager's path tests.
type Participant struct {
	Sandboxed bool
	Log       *slog.Logger
}

// Test runs one test. It waits up to three seconds for the manager's packets, which are repeated.
func (p Participant) Test(ctx context.Context, test cluster.PathTest) *cluster.PathTestReport {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	report := &cluster.PathTestReport{Nonce: test.Nonce}
	err := errors.New("the network is not tested with --root")
	if !p.Sandboxed {
		err = panics.Try(p.Log, "path test", func() error { return Answer(ctx, &test, report) })
	}
	if err != nil {
		report.Error = fault.Message(err)
		p.Log.Warn("cannot take part in a network test", "error", err)
	}
	return report
}

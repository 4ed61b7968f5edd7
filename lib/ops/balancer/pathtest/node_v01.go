package pathtest

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// pathTestWait is the time in which the node waits for the manager's packets, which are repeated.
const pathTestWait = 3 * time.Second

// Participant takes part in the manager's path tests, one after the other.
type Participant struct {
	Sandboxed bool
	Log       *slog.Logger
	Changed   func() // wakes the node's reporter
	Wake      wait.Signal

	order  atomic.Pointer[string] // the last one received
	report atomic.Pointer[cluster.PathTestReport]
}

// Handle handles an order. It does not wait for the path test.
func (p *Participant) Handle(orders cluster.Orders) {
	p.order.Store(&orders.PathTest)
	p.Wake.Set()
}

// Extend adds the report about the last path test to the node's status.
func (p *Participant) Extend(s *cluster.Status) { s.PathTest = p.report.Load() }

// Run answers each new path test that the manager orders, until ctx ends: it waits for the manager's test
// packets, and puts the result into the node's status.
func (p *Participant) Run(ctx context.Context) error {
	lastOrder := ""
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.Wake:
		}
		order := *p.order.Load()
		if order == "" || order == lastOrder {
			continue
		}
		lastOrder = order
		report := &cluster.PathTestReport{}
		err := panics.Try(p.Log, "path test", func() error {
			pathTest, err := cluster.ParsePathTest(order)
			if err != nil {
				return err
			}
			report.Nonce = pathTest.Nonce
			if p.Sandboxed {
				return fmt.Errorf("the network is not tested with --root")
			}
			limited, cancel := context.WithTimeout(ctx, pathTestWait)
			defer cancel()
			return Answer(limited, pathTest, report)
		})
		if err != nil {
			report.Error = fault.Message(err)
			p.Log.Warn("cannot take part in a network test", "error", err)
		}
		p.report.Store(report)
		p.Changed()
	}
}

package pathtest

import (
	"context"
	"sync/atomic"

	"iwx/lib/cluster"
	"iwx/lib/sys/wait"
)

// Responder runs the path tests that a manager of version 0.1 orders, one after the other.
type Responder struct {
	Participant
	Changed func() // wakes the node's reporter
	Wake    wait.Signal

	order  atomic.Pointer[string] // the last one received
	report atomic.Pointer[cluster.PathTestReport]
}

// Handle handles an order. It does not wait for the path test.
func (r *Responder) Handle(orders cluster.Orders) {
	r.order.Store(&orders.PathTest)
	r.Wake.Set()
}

// Extend adds the report about the last path test to the node's status.
func (r *Responder) Extend(s *cluster.Status) { s.PathTest = r.report.Load() }

// Run answers each new path test that the manager orders, until ctx ends: it waits for the manager's test
// packets, and puts the result into the node's status.
func (r *Responder) Run(ctx context.Context) error {
	lastOrder := ""
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.Wake:
		}
		order := *r.order.Load()
		if order == "" || order == lastOrder {
			continue
		}
		lastOrder = order
		if test, err := cluster.ParsePathTest(order); err != nil {
			r.Log.Warn("cannot take part in a network test", "error", err)
		} else {
			r.report.Store(r.Test(ctx, *test))
			r.Changed()
		}
	}
}

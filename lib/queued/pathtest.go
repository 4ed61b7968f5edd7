package queued

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/ops/balancer/pathtest"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// pathTestWait is the time in which the node waits for the manager's packets, which are repeated.
const pathTestWait = 3 * time.Second

// pathTests takes part in the manager's path tests, one after the other.
type pathTests struct {
	node   *nodeDaemon
	order  atomic.Pointer[string] // the last one received
	wake   wait.Signal
	report atomic.Pointer[cluster.PathTestReport]
}

// handle handles an order. It does not wait for the path test.
func (t *pathTests) handle(orders cluster.Orders) {
	t.order.Store(&orders.PathTest)
	t.wake.Set()
}

// extend adds the report about the last path test to the node's status.
func (t *pathTests) extend(s *cluster.Status) { s.PathTest = t.report.Load() }

// run answers each new path test that the manager orders, until ctx ends: it waits for the manager's test
// packets, and puts the result into the node's status.
func (t *pathTests) run(ctx context.Context) error {
	lastOrder := ""
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.wake:
		}
		order := *t.order.Load()
		if order == "" || order == lastOrder {
			continue
		}
		lastOrder = order
		report := &cluster.PathTestReport{}
		err := panics.Try(t.node.log, "path test", func() error {
			pathTest, err := cluster.ParsePathTest(order)
			if err != nil {
				return err
			}
			report.Nonce = pathTest.Nonce
			if t.node.Sandboxed() {
				return fmt.Errorf("the network is not tested with --root")
			}
			limited, cancel := context.WithTimeout(ctx, pathTestWait)
			defer cancel()
			return pathtest.Answer(limited, pathTest, report)
		})
		if err != nil {
			report.Error = fault.Message(err)
			t.node.log.Warn("cannot take part in a network test", "error", err)
		}
		t.report.Store(report)
		t.node.replayer.WakeReporter()
	}
}

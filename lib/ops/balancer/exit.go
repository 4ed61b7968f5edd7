package balancer

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/lb/pulse"
	"iwx/lib/local"
	"iwx/lib/sys/wait"
)

// Times in which a node leaves the pools.
const (
	answerLimit = 3 * time.Second // for the manager, which may be shutting down too
	engineDelay = time.Second     // for the engine to follow a pulse
	relayDelay  = 3 * time.Second // for the manager's verdict to reach the health endpoint
)

// Exit takes a node out of the pools before it shuts down. It says so in its pulse, and the manager stores nothing. So
// the node returns by itself with the first pulse after its boot, and drains are not affected.
type Exit struct {
	leaving atomic.Bool
	ports   atomic.Pointer[[]uint16]
	grace   atomic.Pointer[cluster.Grace]
}

// Leave returns once the node gets no new connections, and its open ones have ended or have had their time.
func (e *Exit) Leave(ctx context.Context) error {
	e.grace.Store(nil)
	e.leaving.Store(true)
	ports := e.ports.Load()
	if ports == nil || len(*ports) == 0 { // The node is in no pool.
		return nil
	}
	var grace *cluster.Grace
	err := wait.Poll(ctx, answerLimit, 50*time.Millisecond, func() (bool, error) {
		grace = e.grace.Load()
		return grace != nil, nil
	})
	if err != nil {
		return errors.New("the manager has not confirmed it")
	}
	if err := wait.Sleep(ctx, grace.Notice); err != nil {
		return err
	}
	err = wait.Poll(ctx, grace.Drain, 100*time.Millisecond, func() (bool, error) { return isIdle(*ports) })
	if errors.Is(err, context.DeadlineExceeded) { // Mail clients would stay all day.
		return nil
	}
	return err
}

// Return undoes Leave, for a shutdown that was cancelled.
func (e *Exit) Return() { e.leaving.Store(false) }

// isIdle reports whether this server has no open connections at these ports.
func isIdle(ports []uint16) (bool, error) {
	open, err := pulse.Connections()
	for at := range open {
		if slices.Contains(ports, at.Port()) {
			return false, err
		}
	}
	return true, err
}

// graceOf returns how long a node that is leaving should keep serving, or nil if the settings cannot be read.
func graceOf(ctx context.Context, s *local.Server) *cluster.Grace {
	setup, err := s.Store.Balancing(ctx)
	if err != nil {
		return nil
	}
	grace := &cluster.Grace{Notice: engineDelay, Drain: s.LatestConfig().Standby.DrainTimeout}
	if setup.External {
		grace.Notice = relayDelay + setup.DrainNotice()
	}
	return grace
}

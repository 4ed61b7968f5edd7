package replay_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"iwx/lib/cluster"
)

// slow is a manager that answers a poll after a while, with a lease for the jobs of sites.
type slow struct {
	*reach
	takes time.Duration
	lease time.Duration
}

func (s *slow) Poll(ctx context.Context, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
	answer, err := s.reach.Poll(ctx, req)
	if err == nil {
		answer.Jobs = s.lease.Milliseconds()
	}
	time.Sleep(s.takes)
	return answer, err
}

// jobs records the leases of a node.
type jobs struct {
	begun time.Time
	ready bool
	end   atomic.Int64
}

func (j *jobs) Ready() bool             { return j.ready }
func (j *jobs) Clock() time.Duration    { return time.Since(j.begun) }
func (j *jobs) Lease(end time.Duration) { j.end.Store(int64(end)) }

// TestLeaseBeginsWithRequest: the time of a lease begins when the node sends its request, not with
// the answer. A node that cannot run jobs ignores it.
func TestLeaseBeginsWithRequest(t *testing.T) {
	for ready, end := range map[bool]time.Duration{true: 45 * time.Second, false: 0} {
		t.Run(fmt.Sprint(ready), func(t *testing.T) {
			onNode(t, func(t *testing.T, j *journal, m *machine) {
				d := startDaemon(t, newReplayer(j, m, "boot", silent()))
				defer func() { d.stop() }()
				f, _ := parts(d.Replayer, &slow{&reach{fakeManager: newManager(3), node: "n1"}, 20 * time.Second, 45 * time.Second}, &notes{})
				held := &jobs{begun: time.Now(), ready: ready}
				held.end.Store(-1)
				f.Jobs = held
				if err := f.Once(t.Context()); err != nil {
					t.Fatal(err)
				}
				want(t, "end of the lease", time.Duration(held.end.Load()), end)
			})
		})
	}
}

package queued

import (
	"context"
	"errors"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/wait"
)

// trafficEvery is the interval in which a server counts the requests for its sites.
const trafficEvery = 5 * time.Minute

// traffic counts the requests for the sites on this server, and sends the counts to the manager.
type traffic struct {
	*daemonBase
	send func(context.Context, *cluster.TrafficRequest) error
	to   func() uint64 // weblog.Sent.To

	mu sync.Mutex // held by once
}

// run counts now and then until ctx is done.
func (t *traffic) run(ctx context.Context) error {
	return t.repeat(ctx, "cannot count site requests", func(error) time.Duration { return wait.Jitter(trafficEvery) }, t.once)
}

// once counts the requests in the logs of the sites, and sends the manager the counts that it lacks, in
// pages. If a log cannot be read, the last page has More set too, so that the manager does not take the
// counts for complete.
func (t *traffic) once(ctx context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	counts, countErr := weblog.Count(ctx, t.Root, t.Traffic, t.ctx.Now())
	if counts == nil {
		return countErr
	}
	to := t.to()
	list := counts.Unsent(to)
	for more := true; more; {
		page := list[:min(len(list), cluster.MaxTraffic)]
		list = list[len(page):]
		more = len(list) > 0
		if err := t.send(ctx, &cluster.TrafficRequest{Counter: counts.ID, Traffic: page, More: more || countErr != nil}); err != nil {
			if cluster.ReasonOf(err) == "" && !t.IsManager() {
				return nil // the manager does not answer, which is logged elsewhere: the next run sends it
			}
			return err
		}
	}
	return errors.Join(countErr, counts.SaveSent(t.Traffic, to))
}

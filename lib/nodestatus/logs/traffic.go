package logs

import (
	"context"
	"errors"
	"sync"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/site/weblog"
)

// TrafficCounter counts the requests for the sites on this server, and sends the counts to the manager.
type TrafficCounter struct {
	Server *local.Server
	Send   func(context.Context, *cluster.TrafficRequest) error
	To     func() uint64 // identifies the receiver; see weblog.Sent.To

	mu sync.Mutex // held by Count
}

// Count counts the requests in the logs of the sites, and sends the manager the counts that it lacks, in
// pages. If a log cannot be read, the last page has More set too, so that the manager does not take the
// counts for complete.
func (t *TrafficCounter) Count(ctx context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	counts, countErr := weblog.Count(ctx, t.Server.Root, t.Server.Traffic, t.Server.Now())
	if counts == nil {
		return countErr
	}
	to := t.To()
	list := counts.Unsent(to)
	for more := true; more; {
		page := list[:min(len(list), cluster.MaxTraffic)]
		list = list[len(page):]
		more = len(list) > 0
		if err := t.Send(ctx, &cluster.TrafficRequest{Counter: counts.ID, Traffic: page, More: more || countErr != nil}); err != nil {
			if cluster.ReasonOf(err) == "" && !t.Server.IsManager() {
				return nil // the manager does not answer, which is logged elsewhere: the next run sends it
			}
			return err
		}
	}
	return errors.Join(countErr, counts.SaveSent(t.Server.Traffic, to))
}

package logs

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// newLinesEvery is the pause between two looks for new lines that somebody follows.
const newLinesEvery = 250 * time.Millisecond

// Responder reports log lines to a manager of version 0.1. Later ones ask over the channel.
type Responder struct {
	Server  *local.Server
	Log     *slog.Logger
	Changed func() // wakes the node's reporter
	Wake    wait.Signal

	order   atomic.Value // string: the last one received
	reports atomic.Value // []cluster.LogReport: for the requests in the order
}

// Handle handles an order. It does not wait for the lines.
func (l *Responder) Handle(orders cluster.Orders) {
	if l.order.Swap(orders.Logs) != orders.Logs {
		l.Wake.Set()
	}
}

// Extend adds the reports to the node's status.
func (l *Responder) Extend(s *cluster.Status) { s.Logs, _ = l.reports.Load().([]cluster.LogReport) }

// Run answers the manager's requests for lines of logs, until ctx ends. The answers travel in the node's
// status. A request that follows a log is answered only when there are new lines.
func (l *Responder) Run(ctx context.Context) error {
	for {
		pause := time.Hour
		err := panics.Try(l.Log, "read site logs", func() error {
			order, _ := l.order.Load().(string)
			requests, err := cluster.ParseLogRequests(order)
			if err != nil {
				return err
			}

			// Answer the requests that have no report yet.
			previous, _ := l.reports.Load().([]cluster.LogReport)
			var reports []cluster.LogReport
			changed := false
			for _, r := range requests[:min(len(requests), cluster.MaxLogs)] {
				if i := slices.IndexFunc(previous, func(old cluster.LogReport) bool { return old.ID == r.ID }); i >= 0 {
					reports = append(reports, previous[i])
					continue
				}
				page, err := Read(ctx, l.Server, r.Request, l.Server.Now())
				answer := cluster.LogPage{Page: page}
				if err != nil {
					answer.Error = err.Error()
				} else if r.Follow && len(page.Lines) == 0 {
					pause = newLinesEvery
					continue
				}
				report, err := r.Seal(answer)
				if err != nil {
					return err
				}
				reports, changed = append(reports, report), true
			}
			if changed || len(reports) != len(previous) {
				l.reports.Store(reports)
				l.Changed()
			}
			return nil
		})
		if err != nil {
			l.Log.Warn("cannot read site logs", "error", err)
		}
		if _, err := wait.For(ctx, l.Wake, pause); err != nil {
			return nil
		}
	}
}

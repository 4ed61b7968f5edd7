package state

import (
	"context"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
)

// AskSiteCheck orders nodes to check their sites, and returns the number of the order. The report
// of a node that has followed it has this number, or a higher one. Numbers begin at the time
// of day, as with Retry.
func (s *Store) AskSiteCheck(ctx context.Context, ids []string, now time.Time) (number uint64, err error) {
	err = s.update(ctx, func(t *tx) error {
		const these = `WHERE id IN (SELECT value FROM json_each(?2))`
		err := t.row(`SELECT max(?1, coalesce(max(look), 0) + 1) FROM node `+these, []any{millis(now), jsonText{ids}}, []any{&number})
		if err == nil {
			err = t.exec(`UPDATE node SET look = ?1 `+these, number, jsonText{ids})
		}
		return err
	})
	return number, err
}

// AskLogs gives nodes, by id, a request for lines of logs. run is the prefix of the ids of one tool's
// requests: a new request replaces the node's former one with that prefix. With nil requests, AskLogs
// withdraws all of that run.
func (s *Store) AskLogs(ctx context.Context, run string, requests map[string]cluster.LogRequest, now time.Time) error {
	return s.update(ctx, func(t *tx) error {
		asked, err := pairs[string, string](t, `SELECT id, logs FROM node`)
		if err != nil {
			return err
		}
		for id, text := range asked {
			request, has := requests[id]
			if !has && requests != nil {
				continue
			}
			list := cluster.OpenLogRequests(text, now)
			list = slices.DeleteFunc(list, func(r cluster.LogRequest) bool { return strings.HasPrefix(r.ID, run) })
			if has && len(list) >= cluster.MaxLogs {
				return fault.New(fault.Busy, "%d other commands are already reading logs", len(list))
			}
			if has {
				list = append(list, request)
			}
			if updated := cluster.FormatLogRequests(list); updated != text {
				if err := t.exec(`UPDATE node SET logs = ? WHERE id = ?`, updated, id); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// AskPathTest orders nodes, by id, to take part in a test of the network (cluster.PathTest), and
// withdraws such orders to other nodes.
func (s *Store) AskPathTest(ctx context.Context, tests map[string]string) error {
	return s.update(ctx, func(t *tx) error {
		if err := t.exec(`UPDATE node SET trial = '' WHERE trial <> ''`); err != nil {
			return err
		}
		for id, trial := range tests {
			if err := t.exec(`UPDATE node SET trial = ? WHERE id = ?`, trial, id); err != nil {
				return err
			}
		}
		return nil
	})
}

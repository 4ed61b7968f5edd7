package state

import (
	"context"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/weblog"
)

// SaveTraffic saves the requests for sites that a server has counted; node is "" for the manager. Counts that
// it sends again replace the earlier ones. Names that were never a site are ignored: the logs have other
// virtual hosts too, such as those that answer health checks.
func (s *Store) SaveTraffic(ctx context.Context, node string, at time.Time, req *cluster.TrafficRequest) error {
	return s.update(ctx, func(t *tx) error {
		for _, n := range req.Traffic {
			args := []any{req.Counter, n.Domain, n.Day, n.Requests, n.Bytes, millis(at)}
			// traffic has the sums of all servers, and traffic_part what each counter has sent last. Add the
			// difference.
			err := t.exec(`INSERT INTO traffic (domain, day, requests, bytes)
				SELECT ?2, ?3, ?4 - coalesce(sum(requests), 0), ?5 - coalesce(sum(bytes), 0) FROM traffic_part WHERE counter = ?1 AND domain = ?2 AND day = ?3
				HAVING EXISTS (SELECT 1 FROM site WHERE domain = ?2) OR EXISTS (SELECT 1 FROM traffic WHERE domain = ?2)
				ON CONFLICT DO UPDATE SET requests = requests + excluded.requests, bytes = bytes + excluded.bytes`, args[:5]...)
			if err == nil {
				err = t.exec(`INSERT OR REPLACE INTO traffic_part (counter, domain, day, requests, bytes, at)
					SELECT ?1, ?2, ?3, ?4, ?5, ?6 WHERE EXISTS (SELECT 1 FROM traffic WHERE domain = ?2)`, args...)
			}
			if err != nil {
				return err
			}
		}
		if req.More {
			return nil
		}
		return t.exec(`INSERT OR REPLACE INTO traffic_server (node, at) VALUES (?, ?)`, node, millis(at))
	})
}

// TrafficServers returns when the counts of each server were last complete, by node id; "" is the manager.
func (s *Store) TrafficServers(ctx context.Context) (map[string]int64, error) {
	return getPairs[string, int64](ctx, s, `SELECT node, at FROM traffic_server`)
}

// ReplacedAt returns when a manager took over from the backup that was made at a time, or zero if that is not known.
func (s *Store) ReplacedAt(ctx context.Context, backup time.Time) (time.Time, error) {
	bodies, err := getAll(ctx, s, column[[]byte], `SELECT body FROM epoch JOIN log ON seq = since
		WHERE kind = ? AND body IS NOT NULL ORDER BY seq`, queue.KindEpoch)
	if err != nil {
		return time.Time{}, err
	}
	for _, body := range bodies {
		epoch, err := queue.DecodeEpoch(body)
		if err != nil {
			return time.Time{}, err
		}
		if began := cluster.TimeFromMillis(epoch.At); began.After(backup) {
			return began, nil
		}
	}
	return time.Time{}, nil
}

// Traffic returns the requests of a site, or with "" of all, in a month such as "2026-12", or with "" in
// all: by month, or by day. Day is the month if it is by month.
func (s *Store) Traffic(ctx context.Context, domain, month string, byDay bool) ([]weblog.Traffic, error) {
	return getAll(ctx, s, func(n *weblog.Traffic) []any { return []any{&n.Domain, &n.Day, &n.Requests, &n.Bytes} },
		`SELECT domain, CASE WHEN ?3 THEN day ELSE substr(day, 1, 7) END AS period, sum(requests), sum(bytes) FROM traffic
		WHERE ?1 IN ('', domain) AND ?2 IN ('', substr(day, 1, 7)) AND (length(day) = 10 OR NOT ?3)
		GROUP BY domain, period ORDER BY domain, period`, domain, month, byDay)
}

// TrafficBegan returns the first day with requests, or only its month, as in PruneTraffic; "" if there is none.
func (s *Store) TrafficBegan(ctx context.Context) (string, error) {
	return getOne[string](ctx, s, `SELECT coalesce(min(day), '') FROM traffic`)
}

// TrafficMonths is the number of months, the present one included, of which the manager has the days.
const TrafficMonths = 3

// PruneTraffic replaces the days of months older than TrafficMonths by one sum for each month. It also
// deletes the counts in traffic_part that their server will not send again. A server that was off sends its
// last days again, so their age counts from its last report, for up to a year.
func (s *Store) PruneTraffic(ctx context.Context, now time.Time) error {
	const old = `FROM traffic WHERE length(day) = 10 AND day < ?`
	firstKept := now.AddDate(0, 0, 1-now.Day()).AddDate(0, 1-TrafficMonths, 0).Format(time.DateOnly)
	return s.update(ctx, func(t *tx) error {
		err := t.exec(`INSERT INTO traffic (domain, day, requests, bytes) SELECT domain, substr(day, 1, 7) AS month, sum(requests), sum(bytes) `+old+`
			GROUP BY domain, month ON CONFLICT DO UPDATE SET requests = requests + excluded.requests, bytes = bytes + excluded.bytes`, firstKept)
		if err == nil {
			err = t.exec(`DELETE `+old, firstKept)
		}
		if err != nil {
			return err
		}
		lastReports, err := pairs[string, int64](t, `SELECT counter, max(at) FROM traffic_part GROUP BY counter`)
		for counter, at := range lastReports {
			if err == nil {
				before := max(millis(time.UnixMilli(at).AddDate(0, 0, -2*weblog.TrafficDays)), millis(now.AddDate(-1, 0, 0)))
				err = t.exec(`DELETE FROM traffic_part WHERE counter = ? AND at < ?`, counter, before)
			}
		}
		return err
	})
}

// separateTraffic files the figures of a domain under "DOMAIN/USER" when a new site takes it from another user, and
// gives the new site those that its own user had.
func (t *tx) separateTraffic(s *site.Site) error {
	user, err := first(all(t, column[string], `SELECT user FROM former_site WHERE domain = ?1
		AND NOT EXISTS (SELECT 1 FROM site WHERE domain = ?1) ORDER BY seq DESC LIMIT 1`, s.Domain))
	if user == nil || *user == s.User {
		return err
	}
	const move = `UPDATE OR IGNORE traffic SET domain = ?2 WHERE domain = ?1`
	if err := t.exec(move, s.Domain, s.Domain+"/"+*user); err != nil {
		return err
	}
	return t.exec(move, s.Domain+"/"+s.User, s.Domain)
}

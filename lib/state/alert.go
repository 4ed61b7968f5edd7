package state

import (
	"context"
	"time"

	"iwx/lib/alert"
)

// Alerts returns the record of the alerts that were sent, by the way of sending: "mail" or "command".
func (s *Store) Alerts(ctx context.Context) (map[string]alert.Memory, error) {
	return objects[alert.Memory](ctx, s, `SELECT way, memory FROM alert`)
}

// SaveAlerts replaces the record of the alerts that were sent. The keys of all are the ways of sending.
func (s *Store) SaveAlerts(ctx context.Context, all map[string]alert.Memory) error {
	return replaceObjects(ctx, s, "alert", all)
}

// Silences returns the unexpired silences of the present servers, sorted by server.
func (s *Store) Silences(ctx context.Context, now time.Time) ([]alert.Silence, error) {
	return getAll(ctx, s, func(v *alert.Silence) []any { return []any{&v.Server, asTime(&v.Until), &v.Who, &v.Reason} },
		`SELECT server, until, who, reason FROM silence WHERE until > ?
		AND server IN (SELECT name FROM identity UNION SELECT name FROM node WHERE membership IN ('member', 'leaving')) ORDER BY server`, millis(now))
}

// Silence replaces the silences of these servers. A zero time ends them.
func (s *Store) Silence(ctx context.Context, servers []string, until time.Time, who, reason string) error {
	return s.set(ctx, `INSERT INTO silence SELECT value, ?2, ?3, ?4 FROM json_each(?1) WHERE true
		ON CONFLICT DO UPDATE SET until = ?2, who = ?3, reason = ?4`, jsonText{servers}, millis(until), who, reason)
}

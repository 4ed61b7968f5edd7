package state

import (
	"context"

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

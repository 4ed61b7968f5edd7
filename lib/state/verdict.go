package state

import (
	"context"

	"iwx/lib/lb/health"
)

// Verdicts returns the verdicts that were saved last, by lb.TargetID.
func (s *Store) Verdicts(ctx context.Context) (map[string]health.Verdict, error) {
	return objects[health.Verdict](ctx, s, `SELECT target, verdict FROM verdict`)
}

// SaveVerdicts replaces the verdicts by these.
func (s *Store) SaveVerdicts(ctx context.Context, verdicts map[string]health.Verdict) error {
	return replaceObjects(ctx, s, "verdict", verdicts)
}

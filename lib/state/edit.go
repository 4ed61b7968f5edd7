package state

import "context"

// EarlierEdits returns the pushed files that an entry of the baseline has changed on the manager, as releases up to
// 0.2.3587 have recorded that. The value is true if the entry is a push, whose reload has then generated the file.
func (s *Store) EarlierEdits(ctx context.Context) (map[string]bool, error) {
	return getPairs[string, bool](ctx, s, `SELECT path, seq IN (SELECT seq FROM push_entry) FROM baseline_edit
		WHERE seq NOT IN (`+voidedEntries+`)`)
}

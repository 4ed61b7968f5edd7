package entries

import (
	"context"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/sys/wait"
)

// Wait waits until the nodes have settled the entries, with one time limit for all.
func Wait(ctx context.Context, server *local.Server, w await.Flags, names []Name) error {
	// Nodes replay in order, so the last entry for each set of nodes stands for the earlier ones.
	seen, spent, limit := map[string]bool{}, wait.Stopwatch(), w.Timeout
	for _, name := range slices.Backward(names) {
		r, targets, err := FindRecord(ctx, server, name)
		if err != nil {
			return err
		}
		if seen[string(r.Targets)] {
			continue
		}
		if len(seen) > 0 && limit > 0 {
			w.Timeout = max(limit-spent(), time.Millisecond)
		}
		seen[string(r.Targets)] = true
		if err := w.Settle(ctx, server, r.Seq, targets); err != nil {
			return err
		}
	}
	return nil
}

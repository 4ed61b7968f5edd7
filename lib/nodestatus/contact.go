package nodestatus

import (
	"context"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/wait"
)

// nextRunWithin is how long a node that runs iwx-queued --once may be silent: three runs, at the usual interval.
const nextRunWithin = 16 * time.Minute

// SetContacts sets four fields of each member, on the manager: LastSeen; BetweenRuns; Fetch, the first entry that the
// node has not fetched; and AddressMismatch, if it connects from another address than its own. last is the
// number of the last record in the log.
func SetContacts(ctx context.Context, server *local.Server, nodes []cluster.Node, last uint64) error {
	addUnsavedSilences(server, nodes)
	daemonBegan := server.DaemonBegan()
	servedSince := daemonBegan // since when this manager serves this log
	epochBegan, err := server.Store.EpochBegan(ctx)
	if err != nil {
		return err
	}
	if wait.Since(epochBegan, server.Now()) < wait.Since(servedSince, server.Now()) {
		servedSince = epochBegan
	}
	type entry struct {
		seq    uint64
		queued time.Time
	}
	after := map[uint64]entry{} // caches the next entry after a record: the search may pass thousands of records
	for i := range nodes {
		n := &nodes[i]
		if !n.Membership.InCluster() {
			continue
		}
		n.LastSeen = local.LastContact(daemonBegan, n.LastSeen, n.SilentSince, server.Now())
		n.BetweenRuns = n.Status.Once && !n.SilentSince.IsZero() && wait.Since(n.LastSeen, server.Now()) < nextRunWithin
		if has := max(n.Status.Head, n.Fetched); has < last {
			next, known := after[has]
			if !known {
				if next.seq, err = server.Store.NextEntry(ctx, has); err != nil {
					return err
				}
				if next.queued, err = server.Store.QueuedAt(ctx, next.seq); err != nil {
					return err
				}
				after[has] = next
			}
			n.Fetch = unfetched(n, next.seq, next.queued, servedSince, server.Now())
		}
		if n.SourceAddr.IsValid() && n.SourceAddr != n.Address {
			// A node that still has its own address, and mounts nothing from this manager, works:
			// its routes select one of several addresses.
			storage := &server.Config.Storage
			n.AddressMismatch = storage.Enabled && storage.Server == "" && !server.Sandboxed()
			if !n.AddressMismatch {
				facts, err := server.Store.Facts(ctx, n.ID)
				if err != nil {
					return err
				}
				_, has := facts.Find(n.Address)
				n.AddressMismatch = !has
			}
		}
	}
	return nil
}

// unfetched returns for how long a node has not fetched entry seq. The time counts from the latest of
// these moments: the entry was queued, the node joined, it came back after a silence, the manager began to
// serve this log.
func unfetched(n *cluster.Node, seq uint64, queued, began, now time.Time) *cluster.Fetch {
	f := &cluster.Fetch{Seq: seq, Since: queued, For: wait.Since(queued, now)}
	for _, at := range []time.Time{n.JoinedAt, n.ReachableSince, began} {
		if ago := wait.Since(at, now); ago < f.For {
			f.Since, f.For = at, ago
		}
	}
	return f
}

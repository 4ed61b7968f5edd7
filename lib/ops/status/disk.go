package status

import (
	"context"
	"fmt"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/sites/disk"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/reserve"
)

// DiskWatcher finds the local file systems that are nearly full.
type DiskWatcher struct{ Server *local.Server }

// Find implements board.Find.
func (w DiskWatcher) Find(context.Context, []condition.Condition) ([]condition.Condition, error) {
	return lists.Map(w.Server.FullDisks(), nodestatus.NearlyFull), nil
}

// reportDisk checks the disk now, since a daemon that cannot write to it cannot save that either.
func (r *inspection) reportDisk() {
	switch f, err := host.FilesystemOf(r.Lib); {
	case err != nil:
		r.add(condition.KindDisk, "unknown", condition.Unknown, fault.Message(err), "")
	case f.OutOfInodes():
		r.add(condition.KindDisk, "full", condition.Warning, fmt.Sprintf("the disk holding %s has run out of inodes", r.Lib), "delete some files: df -i "+r.Lib)
	case f.Full():
		r.add(condition.KindDisk, "full", condition.Warning, fmt.Sprintf("the disk holding %s has only %s free", r.Lib, human.Size(int64(f.Free))), "free up space: df "+r.Lib)
	}
	// This is a kind of its own, so that it is announced even if measuring takes longer than the disk's alert.
	if f, low := disk.Low(r.Server); low && r.IsManager() {
		if culprits := disk.Read(r.Server).Culprits(f); culprits != "" {
			r.add(condition.KindDiskUsage, "grown", condition.Warning, culprits, "compare files, databases and mail: iwx-site list --measure")
		}
	}
}

// reportReserve notes what the reserve for shared services lacks.
func (r *inspection) reportReserve() {
	if missing := reserve.Missing(r.Paths); missing != "" {
		command := "iwx-cluster-setup install reserve"
		if r.IsManager() {
			command = "iwx-node exec " + command
		}
		r.note(condition.KindReserve, "missing", "to "+missing+": "+command)
	} else if homes := r.Config.Homes(); r.IsManager() && reserve.Enabled(r.Paths) && reserve.Exposed(r.Paths, homes) {
		rows, _ := r.Store.Sites(r.Ctx) // The check of the sites reports the error.
		if account.CheckQuotas(homes) == nil && !slices.ContainsFunc(rows, func(s state.SiteRow) bool { return s.Site.Quota == 0 }) {
			return
		}
		r.note(condition.KindReserve, "ballast only", "a customer who keeps writing can still fill the disk; set quotas, or give "+homes+" its own file system; see iwx-limits(7)")
	}
}

// AlertRelays returns some nodes to mail the manager's alerts, if its own Postfix is down or would defer them for lack
// of space. That needs one and a half times the largest message, and does not count reserved blocks.
func AlertRelays(ctx context.Context, s *local.Server) (names []string) {
	if s.Sandboxed() || !s.IsManager() {
		return nil
	}
	spool, err := host.FilesystemOf("/var/spool")
	full := err == nil && (spool.Free <= 256<<20 || spool.OutOfInodes())
	own, _ := s.Conditions() // The daemon has them in memory.
	down := slices.ContainsFunc(own, condition.Pattern{Kind: condition.KindService, Items: []string{"postfix"}}.Matches)
	if !full && !down {
		return nil
	}
	nodes, _, _ := nodestatus.Nodes(ctx, s) // The alert is sent from here in any case.
	return lists.Map(nodes[:min(len(nodes), 3)], func(n cluster.Node) string { return n.Name })
}

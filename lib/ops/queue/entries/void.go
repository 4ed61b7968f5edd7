package entries

import (
	"context"
	"fmt"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// maxRemarks limits the lines about the parts of a range that are left as they are.
const maxRemarks = 10

// Voiding is an entry that is about to get a void record, which skips, completes or cancels it.
type Voiding struct {
	Seq     uint64
	Line    string // its command
	Targets queue.Targets
	Nodes   []cluster.Node // the members that have not finished it
}

// DescribeVoidings returns the entries in words, "entry 42" or "entries 42, 43", and all their nodes.
func DescribeVoidings(list []Voiding) (entries string, nodes []cluster.Node) {
	seen := map[string]bool{}
	for _, one := range list {
		for _, n := range one.Nodes {
			if !seen[n.ID] {
				seen[n.ID], nodes = true, append(nodes, n)
			}
		}
	}
	if len(list) == 1 {
		return fmt.Sprintf("entry %d", list[0].Seq), nodes
	}
	return "entries " + human.JoinAtMost(lists.Map(list, func(v Voiding) string { return fmt.Sprint(v.Seq) }), 12), nodes
}

// appendVoids writes the void records and wakes the daemon. The last entry comes first: a node that is halted at the first
// one must not go on before it has received them all.
func appendVoids(ctx context.Context, server *local.Server, list []Voiding, how queue.Disposition, reason string) error {
	_, err := server.Store.Append(ctx, VoidDrafts(server, list, how, reason)...)
	if err == nil {
		server.Poke()
	}
	return err
}

// VoidDrafts returns the void records for the entries, the last entry first.
func VoidDrafts(server *local.Server, list []Voiding, how queue.Disposition, reason string) (drafts []state.Draft) {
	void := queue.Void{Disposition: how, Who: server.Operator(), Reason: reason, At: server.Now().UnixMilli()}
	for _, one := range slices.Backward(list) {
		void.Seq, one.Targets.Rolling = one.Seq, 0
		drafts = append(drafts, state.Draft{Kind: queue.KindVoid, Targets: one.Targets, Body: void.Encode()})
	}
	return drafts
}

func isCancellation(v state.Void) bool { return v.Disposition == queue.Cancelled }

// DescribeVoid says who has skipped, completed or cancelled an entry, when and why: "by root at TIME: REASON".
func DescribeVoid(v *state.Void) string {
	said := fmt.Sprintf("by %s at %s", v.Who, time.UnixMilli(v.At).Local().Format(time.DateTime))
	if v.Reason != "" {
		said += ": " + v.Reason
	}
	return said
}

package entries

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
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

// ExtendToBaseline makes a skip apply to future nodes too if all present ones skip the push. They would otherwise get
// files that no other node has.
func (v *Voiding) ExtendToBaseline(ctx context.Context, server *local.Server) error {
	voids, err := server.Store.Voids(ctx, v.Seq, v.Seq)
	if err != nil {
		return err
	}
	members, err := server.Store.Positions(ctx)
	takes := func(n cluster.Node) bool {
		void := await.VoidOf(voids, n.ID)
		// The skip is newer than every member, including those that joined after the push.
		return !v.Targets.Include(n.ID, n.Start, math.MaxUint64) && (void == nil || void.Disposition != queue.Skipped)
	}
	if !slices.ContainsFunc(members, takes) && slices.ContainsFunc(members, func(n cluster.Node) bool { return n.Start <= v.Seq }) {
		v.Targets = queue.Targets{Scope: queue.ScopeBaseline}
	}
	return err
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

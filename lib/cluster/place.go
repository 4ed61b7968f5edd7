package cluster

import (
	"slices"

	"iwx/lib/queue"
	"iwx/lib/shareduser"
)

// Every server has one ID and one place in the queue for life, whichever role it holds. While it is the manager, it
// replays nothing, but much of what it queues has already taken effect there. This file has the rules for what it runs
// once it is a node again.

// Term says that a server has been the manager from an epoch on, until the next term.
type Term struct {
	Epoch  uint64
	Server string // ID
}

// Terms lists the managers of a cluster, oldest first.
type Terms []Term

// ManagerIn returns the ID of the server that was the manager in an epoch, or "" if that is unknown.
func (terms Terms) ManagerIn(epoch uint64) string {
	for _, term := range slices.Backward(terms) {
		if term.Epoch <= epoch {
			return term.Server
		}
	}
	return ""
}

// Origin says what an entry has to do with the manager that queued it.
type Origin int

// The origins.
const (
	ForNodes    Origin = iota // it has not run on the manager, as with iwx-queue add and undo
	FromManager               // it repeats what the manager has already done, as iwx-queue run and push do
	SiteOrder                 // the same, for a change of sites or shared users, which is safe to repeat
)

// OriginOf returns the origin of a command. ranOnManager is true if iwx-queue run has queued it.
func OriginOf(command *queue.Command, ranOnManager bool) Origin {
	if len(command.Argv) > 1 && command.Argv[0] == "iwx-site" && command.Argv[1] == "apply" {
		return SiteOrder
	}
	if shareduser.IsOrder(command) {
		return SiteOrder
	}
	if ranOnManager || command.IsPush() && !command.IsUndo() {
		return FromManager
	}
	return ForNodes
}

// LeavesOut reports whether an entry was never meant for a server, because that was the manager when it was queued.
func (terms Terms) LeavesOut(server string, op queue.OpID, targets queue.Targets, origin Origin) bool {
	return origin == ForNodes && targets.Scope == queue.ScopeMembers && terms.ManagerIn(op.Epoch) == server
}

// FormerManager is a former manager's account of its place in the queue, which it sends when it rejoins. It is taken
// from that server's own state, so it also holds for a server that was rolled back to an earlier disk image.
type FormerManager struct {
	Head Position `json:"head"`           // the end of its log
	Owed []uint64 `json:"owed,omitempty"` // the entries up to there that it has yet to run
}

// Resume says which entries a former manager had dealt with when it rejoined. The zero value means none.
type Resume struct {
	Through uint64   `json:"through,omitempty"` // all up to this record
	Except  []uint64 `json:"except,omitempty"`  // except these, in order

	// Sites makes it apply all changes of sites again. It had made changes that the cluster has lost.
	Sites bool `json:"sites,omitempty"`
}

// covers reports whether the server has dealt with an entry.
func (r *Resume) covers(seq uint64, targets queue.Targets, origin Origin) bool {
	if r.Sites && origin == SiteOrder && targets.Scope == queue.ScopeBaseline {
		return false
	}
	_, owed := slices.BinarySearch(r.Except, seq)
	return seq <= r.Through && !owed
}

// Past has what decides which of the entries from before a node last joined it has to run.
type Past struct {
	Superseded   map[uint64]bool // the pushes of earlier releases, which a revision has adopted
	Outrun       map[uint64]bool // the changes of users and of files that it applies together with the next one
	Resume       Resume
	Terms        Terms
	RanOnManager map[uint64]bool
}

// mark flags a command that is addressed to the node n if n must not run it. An entry that is marked as done
// keeps its text.
func (p *Past) mark(r *queue.Record, targets queue.Targets, n *Registration) {
	if p.Superseded[r.Seq] {
		r.Body, r.Erased = nil, true
		return
	}
	if p.Outrun[r.Seq] {
		r.Done = true
		return
	}
	if r.Seq > n.Rejoined || r.Body == nil {
		return
	}
	origin := ForNodes
	if command, err := queue.DecodeCommand(r.Body); err == nil {
		origin = OriginOf(command, p.RanOnManager[r.Seq])
	}
	if p.Terms.LeavesOut(n.ID, r.OpID, targets, origin) {
		r.Body, r.Erased = nil, true
		return
	}
	r.Done = p.Resume.covers(r.Seq, targets, origin)
}

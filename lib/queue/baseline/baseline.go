// Package baseline derives a state from the history of pushes in the log: which files a new node should end up with,
// and which pushes it can therefore leave out. Nothing of that is stored, so it also holds for the logs of earlier
// versions, and follows from every cancel and undo. The package has only pure functions.
package baseline

import (
	"slices"

	"iwx/lib/queue"
)

// Entry is a command in the log.
type Entry struct {
	queue.OpID
	Targets queue.Targets
	Push    *queue.Push // nil: any other command
	IsSite  bool        // the command is iwx's own, for a site, and depends on no particular version of a file
	Skipped bool        // on at least one node
}

// Plan finds the pushes that a new node does not need. It gets the entries of the baseline, newest first.
//
// A push is superseded if later ones overwrite its files and repeat its reload before anything could use them. A command
// could, and so could the check and the reload of a push that is still in effect.
type Plan struct {
	Superseded map[uint64]bool // by number

	proven      uint64
	all, recent effect              // of the later pushes; of those before the next thing that uses the files
	command     uint64              // the number of the nearest later command; 0: none
	undoneBy    map[uint64]uint64   // the undo of each push
	correctedBy map[uint64][]uint64 // the corrections of each failed push, and their undos
}

// effect is what some pushes do together.
type effect struct {
	files   Files
	reloads map[string]bool
}

func newEffect() effect { return effect{Files{}, map[string]bool{"": true}} }

func (e effect) prepend(p *queue.Push) (matters bool) {
	matters = e.files.Prepend(p.Items) || !e.reloads[p.Reload]
	e.reloads[p.Reload] = true
	return matters
}

// NewPlan returns an empty plan. A push after entry number proven has not succeeded on any node yet. It may still be
// withdrawn, so it supersedes nothing.
func NewPlan(proven uint64) *Plan {
	return &Plan{map[uint64]bool{}, proven, newEffect(), newEffect(), 0, map[uint64]uint64{}, map[uint64][]uint64{}}
}

// Files returns what the entries so far leave on a node.
func (p *Plan) Files() Files { return p.all.files }

// Prepend adds the entry before those that the plan has.
func (p *Plan) Prepend(e *Entry) {
	push := e.Push
	if push == nil {
		p.recent, p.command = newEffect(), e.Seq
		return
	}
	for _, seq := range push.Corrects {
		p.correctedBy[seq] = append(p.correctedBy[seq], e.Seq)
	}
	switch undo := p.undoneBy[e.Seq]; {
	case push.IsUndo(): // It is only needed if its push turns out to be.
		p.undoneBy[push.Undoes.Seq], p.Superseded[e.Seq] = e.Seq, true
	case p.correctedBy[e.Seq] != nil: // A new node may have to install the correction in place of this push.
		for _, seq := range append(p.correctedBy[e.Seq], undo) {
			delete(p.Superseded, seq)
		}
	case p.command != 0 && p.command < undo:
		delete(p.Superseded, undo)
	case undo != 0:
		p.Superseded[e.Seq] = true
	default:
		inEffect := p.all.prepend(push)
		if inEffect && push.Check+push.Reload != "" {
			p.recent = newEffect()
		}
		if inEffect && (e.Skipped || e.Seq > p.proven) {
			return
		}
		if e.Seq <= p.proven && !p.recent.prepend(push) {
			p.Superseded[e.Seq] = true
		}
	}
}

// Fallback finds what a node can do about a push that fails. It gets the later entries for that node, oldest first.
type Fallback struct {
	Failed    *Entry
	Inherited bool // the push is older than the node

	// Correction is the newest push that the node can install in place of the failed one; nil if there is none.
	Correction *Entry

	isPinned   bool  // a command has followed, which expects the failed push's own version of the files
	isObsolete bool  // a later entry undoes or replaces the push
	newer      Files // the later versions of its files
}

// Append adds the next entry.
func (f *Fallback) Append(e *Entry) {
	failed := f.Failed
	switch {
	case e.Push == nil:
		f.isPinned = f.isPinned || !e.IsSite
		return
	case e.Push.IsUndo():
		f.isObsolete = f.isObsolete || e.Push.Undoes == failed.OpID
		return
	case e.Push.Overlap(failed.Push) == "" || e.Push.Repeats(failed.Push):
		return
	}
	replaces := e.Push.Replaces(failed.Push) && e.Targets.Cover(failed.Targets)
	mustWait := !f.Inherited && e.Targets.Rolling > 0 && failed.Targets.Rolling == 0 // It is not this node's turn.
	isEvident := replaces && !f.isPinned && (f.Inherited || !e.Push.Drops(failed.Push))
	if !mustWait && (isEvident || slices.Contains(e.Push.Corrects, failed.Seq)) {
		f.Correction = e
	}
	f.isObsolete = f.isObsolete || replaces
	newer := Files{}
	newer.Prepend(e.Push.Items)
	newer.Prepend(f.newer.Items())
	f.newer = newer
}

// Remainder returns the failed push with the newest version of each file, or nil if there are no newer ones. obsolete
// means that nothing of the push is in effect any more.
func (f *Fallback) Remainder() (p *queue.Push, obsolete bool) {
	push := *f.Failed.Push
	if f.newer == nil || f.isObsolete || push.IsUndo() {
		return nil, f.isObsolete || push.IsUndo()
	}
	obsolete = !f.newer.Prepend(push.Items)
	push.Items = f.newer.Of(&push)
	return &push, obsolete
}

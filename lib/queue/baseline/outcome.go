package baseline

import (
	"cmp"
	"crypto/sha256"
	"math"
	"path"

	"iwx/lib/queue"
)

// Outcome is what the pushes of the baseline leave on a new node, and where each file comes from. It gets the entries
// newest first. In place of a file's content it keeps the SHA-256 of that.
type Outcome struct {
	Origins map[string]*Entry // the last push of each path
	Newest  uint64            // the number of the last push or undo; 0 if there is none

	plan *Plan
}

// NewOutcome returns the outcome of an empty baseline.
func NewOutcome() *Outcome {
	return &Outcome{Origins: map[string]*Entry{}, plan: NewPlan(math.MaxUint64)}
}

// OriginOf returns the last push of a path, or else that of its directory, or nil.
func (o *Outcome) OriginOf(name string) *Entry {
	return cmp.Or(o.Origins[name], o.Origins[path.Dir(name)])
}

// Files returns the files, each with its digest as the content.
func (o *Outcome) Files() Files { return o.plan.Files() }

// Prepend adds the entry before those that the outcome has. It keeps the entry, and replaces the contents of its files.
func (o *Outcome) Prepend(e *Entry) {
	if e.Push == nil {
		o.plan.Prepend(e)
		return
	}
	o.Newest = max(o.Newest, e.Seq)
	for i, it := range e.Push.Items {
		if it.Kind == queue.ItemFile {
			digest := sha256.Sum256(it.Content)
			e.Push.Items[i].Content = digest[:]
		}
	}
	o.plan.Prepend(e)
	for _, it := range e.Push.Items {
		result, isInEffect := o.Files()[it.Path]
		_, hasOrigin := o.Origins[it.Path]
		if isInEffect && !hasOrigin && result.Kind != queue.ItemParent {
			o.Origins[it.Path] = e
		}
	}
}

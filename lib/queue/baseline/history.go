// Package baseline derives the state of the tracked files from the revisions in the log. Every server has those, so
// nothing else is stored, and the state follows each restore, takeover, cancel and undo. The package has only pure functions.
package baseline

import (
	"cmp"
	"math"
	"slices"

	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// End stands for the end of the log.
const End = math.MaxInt64

// Entry is a revision in the log.
type Entry struct {
	queue.OpID
	*queue.Revision
	Targets queue.Targets

	IsCancelled bool
	Passed      map[string]queue.Disposition // by the ID of a server that continues without it
	UndoneBy    uint64                       // the number of its undo, or 0
}

// IsWithdrawn reports whether the entry is cancelled, or undone by an entry up to number until.
func (e *Entry) IsWithdrawn(until uint64) bool {
	return e.IsCancelled || e.UndoneBy != 0 && e.UndoneBy <= until
}

// IsFor reports whether a server whose own entries begin at start runs the entry.
func (e *Entry) IsFor(server string, start uint64) bool {
	_, isPassed := e.Passed[server]
	return !isPassed && e.Targets.Include(server, start, e.Seq) && !e.Targets.Predate(start, e.Seq)
}

// Undone returns the numbers of the entries that an undo withdraws, in order.
func (e *Entry) Undone() []uint64 {
	if e.Kind != queue.RevisionUndo {
		return nil
	}
	return append(slices.Clone(e.Corrects), e.Undoes.Seq)
}

// Changed returns the paths whose version the entry changes.
func (e *Entry) Changed() []string {
	var paths []string
	for i := range e.Files {
		if e.Files[i].Kind != queue.ItemParent {
			paths = append(paths, e.Files[i].Path)
		}
	}
	return paths
}

// Touched returns a function that reports whether one of the entries may have written or deleted a path on a node.
func Touched(entries ...*Entry) func(path string) bool {
	paths, trees := map[string]bool{}, host.PathSet{}
	for _, entry := range entries {
		for _, version := range entry.Files {
			paths[version.Path] = true
			if version.Kind == queue.ItemGone {
				trees[version.Path] = true
			}
		}
		for _, path := range slices.Concat(entry.Overwrite, entry.Sweep) {
			trees[path] = true
		}
	}
	return func(path string) bool { return paths[path] || trees.Covers(path) }
}

// History has the revisions of a log.
type History struct {
	Entries []*Entry // in order

	IsAdopted     bool // it includes the pushes of earlier releases
	NeedsAdoption bool // the log has such pushes, and it does not
}

// Add appends an entry. For an adoption, it inserts the earlier pushes too.
func (h *History) Add(entry *Entry) {
	h.Entries = append(h.Entries, entry)
	if entry.Kind != queue.RevisionAdoption {
		return
	}
	h.IsAdopted, h.NeedsAdoption = true, false
	for i := range entry.Earlier {
		earlier := &Entry{OpID: entry.Earlier[i].Adopted, Revision: &entry.Earlier[i], Targets: entry.Targets}
		if earlier.IsOneOff {
			earlier.Targets = queue.Members()
		}
		h.Entries = append(h.Entries, earlier)
	}
	slices.SortStableFunc(h.Entries, func(a, b *Entry) int { return cmp.Compare(a.Seq, b.Seq) })
}

// Void records that a server, or for "" every server, continues without an entry. An adoption cannot be cancelled, since
// later entries build on it.
func (h *History) Void(seq uint64, server string, disposition queue.Disposition) {
	entry := h.Find(seq)
	switch {
	case entry == nil, entry.Kind == queue.RevisionAdoption:
	case server == "" || disposition == queue.Cancelled:
		entry.IsCancelled = true
	case entry.Passed == nil:
		entry.Passed = map[string]queue.Disposition{server: disposition}
	default:
		entry.Passed[server] = disposition
	}
}

// MarkUndone sets UndoneBy. Call it once all entries and their voids are there.
func (h *History) MarkUndone() {
	for _, undo := range h.Entries {
		if undo.IsCancelled {
			continue
		}
		for _, entry := range h.FindAll(undo.Undone()) {
			entry.UndoneBy = undo.Seq
			entry.IsCancelled = entry.IsCancelled || undo.Cancels && entry.Adopted.Seq == 0
		}
	}
}

// Find returns the entry with a number, or nil.
func (h *History) Find(seq uint64) *Entry {
	at, found := slices.BinarySearchFunc(h.Entries, seq, func(e *Entry, seq uint64) int { return cmp.Compare(e.Seq, seq) })
	if !found {
		return nil
	}
	return h.Entries[at]
}

// FindAll returns those of the entries with these numbers that the history has.
func (h *History) FindAll(numbers []uint64) []*Entry {
	var found []*Entry
	for _, seq := range numbers {
		if entry := h.Find(seq); entry != nil {
			found = append(found, entry)
		}
	}
	return found
}

// Last returns the number of the last entry up to number seq, or 0.
func (h *History) Last(seq uint64) uint64 {
	for _, entry := range slices.Backward(h.Entries) {
		if entry.Seq <= seq {
			return entry.Seq
		}
	}
	return 0
}

// Through returns the number of the last entry that is not later than op, or 0.
func (h *History) Through(op queue.OpID) uint64 {
	for _, entry := range slices.Backward(h.Entries) {
		if !entry.After(op) {
			return entry.Seq
		}
	}
	return 0
}

// Row is a version of a path, with the entry that has it.
type Row struct {
	*queue.Item
	Entry *Entry
}

// RowsOf returns all rows of some paths, even those of withdrawn entries. Each list is in order.
func (h *History) RowsOf(isWanted func(path string) bool) map[string][]Row {
	rows := map[string][]Row{}
	for _, entry := range h.Entries {
		for i := range entry.Files {
			version := &entry.Files[i]
			if version.Kind != queue.ItemParent && isWanted(version.Path) {
				rows[version.Path] = append(rows[version.Path], Row{version, entry})
			}
		}
	}
	return rows
}

// Untracked returns the paths that were ever untracked for all servers.
func (h *History) Untracked() host.PathSet {
	paths := host.PathSet{}
	for _, entry := range h.Entries {
		for _, path := range entry.Untracked {
			paths[path] = paths[path] || !entry.IsCancelled
		}
	}
	return paths
}

// Expectations has the versions that commands have made on the manager, by path. Each list is in order.
type Expectations map[string][]Row

// Expectations returns those from an epoch on. The manager of a later epoch may have missed the earlier commands.
func (h *History) Expectations(epoch uint64) Expectations {
	expected := Expectations{}
	for _, entry := range h.Entries {
		if entry.Epoch < epoch {
			continue
		}
		for i := range entry.Expected {
			version := &entry.Expected[i]
			expected[version.Path] = append(expected[version.Path], Row{version, entry})
		}
	}
	return expected
}

// Since returns the versions of a path that have followed its row, which may be the zero value.
func (e Expectations) Since(path string, pushed Row) []Row {
	rows := e[path]
	for len(rows) > 0 && pushed.Entry != nil && rows[0].Entry.Seq < pushed.Entry.Seq {
		rows = rows[1:]
	}
	return rows
}

package baseline

import (
	"slices"

	"iwx/lib/queue"
)

// A new node brings its files up to date before each command of the baseline, and once more at the end. So of the
// pushes between two commands, it only needs the last version of each path.

// SyncPoints returns the pushes at which a new node installs files: the last one before each command. Both lists have the
// numbers of entries in the baseline, in order.
func SyncPoints(pushes, commands []uint64) map[uint64]bool {
	points := map[uint64]bool{}
	for _, command := range commands {
		if before, _ := slices.BinarySearch(pushes, command); before > 0 {
			points[pushes[before-1]] = true
		}
	}
	return points
}

// Needs is what a log must keep of its revisions.
type Needs struct {
	Entries  map[uint64]bool // by number
	Contents map[string]bool // by digest
}

// Needs returns what new nodes need of the revisions up to number horizon, which can no longer be withdrawn, and all of the
// later ones. commands has the numbers of the baseline's other commands, in order.
func (h *History) Needs(horizon uint64, commands []uint64) Needs {
	needs := Needs{Entries: map[uint64]bool{}, Contents: map[string]bool{}}
	stretchOf := func(seq uint64) int {
		before, _ := slices.BinarySearch(commands, seq)
		return before
	}
	type place struct {
		stretch int
		path    string
		isRule  bool
	}
	replaced := map[place]bool{}
	atHorizon, atEnd := h.State(horizon, nil), h.State(End, nil)
	for _, entry := range slices.Backward(h.Entries) {
		if entry.Seq > horizon {
			needs.addWhole(entry)
			continue
		}
		stretch := stretchOf(entry.Seq)
		switch {
		case entry.Kind == queue.RevisionAdoption, entry.Kind == queue.RevisionUntrack && !entry.IsCancelled:
			needs.Entries[entry.Seq] = true
			continue
		case entry.IsCancelled, entry.IsOneOff, entry.Kind == queue.RevisionUndo:
			continue
		case entry.UndoneBy != 0:
			if entry.UndoneBy > horizon || stretchOf(entry.UndoneBy) != stretch {
				needs.addWhole(entry)
				needs.Entries[entry.UndoneBy] = true
			}
			if entry.Adopted.Seq != 0 { // It is never erased, and would be in effect again without its undo.
				needs.Entries[entry.UndoneBy] = true
			}
			continue
		}

		isUnpushed := func(version queue.Item) bool {
			row, has := atHorizon.Files[version.Path]
			return atHorizon.Rules.Tracks(version.Path) && (!has || row.Entry.Seq < entry.Seq)
		}
		isNeeded := len(entry.Exceptions) > 0 || slices.ContainsFunc(entry.Expected, isUnpushed)
		for _, rule := range entry.Rules {
			at := place{stretch, rule.Path, true}
			isNeeded = isNeeded || !replaced[at]
			replaced[at] = true
		}
		for i := range entry.Files {
			version := &entry.Files[i]
			at := place{stretch, version.Path, false}
			if version.Kind == queue.ItemParent {
				at.path += "/" // It does not replace a tracked directory.
			}
			if replaced[at] {
				continue
			}
			replaced[at], isNeeded = true, true
			isCurrent := atHorizon.Files[version.Path].Item == version || atEnd.Files[version.Path].Item == version
			if isCurrent || atEnd.Rules.Tracks(version.Path) && !isPrivate(version) {
				needs.addContent(version)
			}
		}
		needs.Entries[entry.Seq] = isNeeded
	}
	return needs
}

// isPrivate reports whether an outdated version is not kept for the commands that follow it.
func isPrivate(version *queue.Item) bool { return version.Secret || version.Mode&0o004 == 0 }

func (n Needs) addWhole(entry *Entry) {
	n.Entries[entry.Seq] = true
	for i := range entry.Files {
		n.addContent(&entry.Files[i])
	}
}

func (n Needs) addContent(version *queue.Item) {
	if version.Kind == queue.ItemFile {
		n.Contents[string(version.Content)] = true
	}
}

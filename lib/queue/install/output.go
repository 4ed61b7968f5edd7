package install

import (
	"slices"
	"strings"

	"iwx/lib/queue"
)

// The fixed parts of the lines that a node prints about old files. The manager reads them, also from nodes of other
// versions.
const (
	replacedPrefix = "kept the old "
	deletedPrefix  = "deleted "
	deletedInfix   = ", and kept it as "
	deletedSuffix  = ": deleted" // in a Diff
)

// deletes reports whether change i removes a path for good, rather than to make room for something else.
func deletes(changes []Change, i int) bool {
	return changes[i].Kind == queue.ItemGone && !slices.ContainsFunc(changes, func(c Change) bool { return c.After == i+1 })
}

// ReadOutput finds out from a node's output of a push whether it has replaced files, and which ones it has deleted.
// The paths are quoted for the shell.
func ReadOutput(output string) (replaced bool, deleted []string) {
	for line := range strings.Lines(output) {
		replaced = replaced || strings.HasPrefix(line, replacedPrefix)
		rest, isDeletion := strings.CutPrefix(line, deletedPrefix)
		path, _, isComplete := strings.Cut(rest, deletedInfix)
		if isDeletion && isComplete {
			deleted = append(deleted, path)
		}
	}
	return replaced, deleted
}

// DeletedIn returns the paths that a Diff would delete, quoted for the shell.
func DeletedIn(diff string) (deleted []string) {
	for line := range strings.SplitSeq(diff, "\n") {
		path, isDeletion := strings.CutSuffix(line, deletedSuffix)
		isContent := strings.IndexAny(line, "+- ") == 0
		if isDeletion && !isContent {
			deleted = append(deleted, path)
		}
	}
	return deleted
}

package install

import (
	"strings"

	"iwx/lib/queue"
	"iwx/lib/sys/lists"
)

// The fixed parts of the lines that a node prints about old files. The manager reads them, also from nodes of other
// versions.
const (
	replacedPrefix  = "kept the old "
	deletedPrefix   = "deleted "
	generatedPrefix = "its commands have written "
	deletedInfix    = ", and kept it as "
)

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

// GeneratedLine returns the line with which a node says that the check or the reload has written a file.
func GeneratedLine(path string) string { return generatedPrefix + queue.Quote(path) + "\n" }

// ReadGenerated returns the paths of those lines in a node's output, quoted for the shell.
func ReadGenerated(output string) []string {
	return lists.CutPrefix(strings.Split(output, "\n"), generatedPrefix)
}

// Deleted returns the paths that some changes remove for good, rather than to make room for something else.
func Deleted(changes []Change) (paths []string) {
	makesRoom := lists.Set(lists.Map(changes, func(c Change) int { return c.After - 1 }))
	for i, change := range changes {
		if change.Kind == queue.ItemGone && !makesRoom[i] {
			paths = append(paths, change.Path)
		}
	}
	return paths
}

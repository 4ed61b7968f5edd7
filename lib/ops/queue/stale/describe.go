package stale

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/queue"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// maxNamed limits the files that a message names. A hint for more than that repeats the whole push.
const maxNamed = 10

// describe returns one condition for the findings that have the same cause and come from the same push.
func describe(root string, findings []finding) (list []condition.Condition) {
	type group struct {
		seq       uint64
		cause     cause
		withdrawn uint64
	}
	groupOf := func(f finding) group { return group{f.origin.Seq, f.cause, f.withdrawn} }
	groups := lists.Group(findings, groupOf)
	for _, f := range findings {
		if members := groups[groupOf(f)]; members[0].path == f.path {
			list = append(list, conditionOf(root, members))
		}
	}
	return list
}

// conditionOf describes one group of findings. The status page shows no hints for advice, so that has the command in
// its detail.
func conditionOf(root string, findings []finding) condition.Condition {
	findings = withoutContentsOfGone(findings)
	first := findings[0]
	quoted := lists.Map(findings, func(f finding) string { return queue.Quote(f.path) })
	files, update := human.JoinAtMost(quoted, maxNamed), updateCommand(root, findings)
	c := condition.Condition{
		Kind: condition.KindBaseline, Item: fmt.Sprintf("entry %d", first.origin.Seq), State: string(first.cause), Advice: true,
	}
	switch first.cause {
	case outdated:
		c.Severity, c.Advice = condition.Warning, false
		c.Detail = "new nodes would get a version of " + files + " that no server has any more"
		c.Hint = fmt.Sprintf("to give all nodes the manager's version (preview it with --diff): %s\n"+
			"if that must not be stored, take the push out of the baseline: iwx-queue cancel %d", update, first.origin.Seq)
	case edited:
		c.Detail = fmt.Sprintf("no server has the pushed version of %s, but new nodes also run entry %d; if that is not the only change: %s",
			files, first.editor, update)
	case notPushed:
		c.Detail = fmt.Sprintf("new nodes would not get %s as on the manager; if they should: %s", files, update)
		if first.withdrawn != 0 {
			c.Detail = fmt.Sprintf("the manager still has %s as in entry %d, which was taken back on the nodes; "+
				"restore the nodes' version here, which this shows: %s", files, first.withdrawn, compareCommand(first))
		}
	case changedOnNodes:
		c.Detail = fmt.Sprintf("new nodes would get %s as on the manager, not as on the nodes; make the same change on the manager, then: %s",
			files, update)
	}
	return c
}

// compareCommand returns the command that shows how the nodes differ from the manager in the push of a finding.
func compareCommand(f finding) string {
	argv := []string{"iwx-queue", "push", "--diff"}
	if f.origin.Push.FollowsLinks() {
		argv = append(argv, "--follow-links")
	}
	if f.isGone || f.origin.Push.Deletes() {
		argv = append(argv, "--delete")
	}
	for _, item := range f.origin.Push.Named() {
		argv = append(argv, item.Path)
	}
	return queue.Join(argv)
}

// withoutContentsOfGone leaves out what was in a directory that is gone itself.
func withoutContentsOfGone(findings []finding) []finding {
	gone := map[string]bool{}
	for _, f := range findings {
		gone[f.path] = f.isGone
	}
	return lists.Filter(findings, func(f finding) bool { return !gone[filepath.Dir(f.path)] })
}

// updateCommand returns the pushes that bring the manager's version of the files into the baseline. They have the flags
// of the original push. Only paths that are gone get --delete, so that the nodes keep their own files.
func updateCommand(root string, findings []finding) string {
	push := findings[0].origin.Push
	covers := push.Covers()
	var present, gone []string
	for _, f := range findings {
		_, notLink := os.Readlink(filepath.Join(root, f.path))
		switch dir := filepath.Dir(f.path); {
		case f.isGone:
			gone = append(gone, f.path)
		case notLink == nil && !push.FollowsLinks() && covers(dir): // A link can only be pushed with its directory.
			present = lists.AppendNew(present, dir)
		default:
			present = lists.AppendNew(present, f.path)
		}
	}
	if len(present) > maxNamed {
		named := lists.Map(push.Named(), func(it queue.Item) string { return it.Path })
		present = lists.Filter(named, func(top string) bool {
			return slices.ContainsFunc(present, func(path string) bool { return host.Within(path, top) })
		})
	}
	var commands []string
	if present != nil {
		commands = append(commands, push.CommandLine(present, false))
	}
	if gone != nil {
		commands = append(commands, push.CommandLine(gone, true))
	}
	return strings.Join(commands, " && ")
}

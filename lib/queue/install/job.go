package install

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Job is a change of files that a node makes completely or not at all.
type Job struct {
	Op    queue.OpID // the entry under whose number the old files are kept
	Files []File     // a directory comes before what it contains
	Rules []queue.Rule
	Mark  Mark // replaces the server's together with the files, unless it is zero

	// Sweep has the directories in which all is deleted, except for the paths for which Keeps is true.
	Sweep []string
	Keeps func(path string) bool
}

// Replace says what a file may replace if a node has something of another type at its path.
type Replace int

// The choices, each of which includes those before it.
const (
	ReplaceNothing Replace = iota // a link that root owns is followed, and anything else is an error
	ReplaceLink
	ReplaceAny    // except for what iwx or the node needs
	ReplaceAlways // for an undo
)

// File is an item with its content.
type File struct {
	queue.Item
	Replaces Replace
}

// clears reports whether something of another type at the file's place on this machine is deleted.
func (f *File) clears(place string) bool {
	switch {
	case f.Kind == queue.ItemGone, f.Replaces >= ReplaceAny:
		return true
	case f.Replaces == ReplaceLink:
		_, err := os.Readlink(place)
		return err == nil
	}
	return false
}

// SetFiles sets Files from a map by path. It leaves out what is below a path that is not going to be a directory.
func (job *Job) SetFiles(files map[string]File) {
	job.Files = nil
	isBelowFile := func(path string) bool {
		for dir := queue.Parent(path); dir != ""; dir = queue.Parent(dir) {
			if above, has := files[dir]; has && !above.Kind.IsDir() {
				return true
			}
		}
		return false
	}
	for _, path := range slices.Sorted(maps.Keys(files)) {
		if !isBelowFile(path) {
			job.Files = append(job.Files, files[path])
		}
	}
}

// describe returns the subject and the verb of a sentence about the files.
func (job *Job) describe(root string) (what, was string) {
	files := lists.Filter(job.Files, func(file File) bool { return file.Kind != queue.ItemParent })
	if len(files) == 1 && files[0].Kind == queue.ItemFile {
		return filepath.Join(root, files[0].Path), "was"
	}
	return "files", "were"
}

// paths returns the paths of the rules.
func (job *Job) paths() host.PathSet {
	return host.NewPathSet(lists.Map(job.Rules, func(rule queue.Rule) string { return rule.Path }))
}

// reloaded returns the paths of the rules that have a reload.
func (job *Job) reloaded() host.PathSet {
	paths := host.PathSet{}
	for _, rule := range job.Rules {
		paths[rule.Path] = rule.Reload != ""
	}
	return paths
}

// Checks returns the distinct checks of some rules, in order.
func Checks(rules []queue.Rule) []string {
	var lines []string
	for _, rule := range rules {
		if rule.Check != "" {
			lines = lists.AppendNew(lines, rule.Check)
		}
	}
	return lines
}

// Reloads returns the distinct reloads of some rules that are due after the given paths have changed. Those of inner
// rules come first, since they may generate files that the outer ones load.
func Reloads(rules []queue.Rule, changed []string) []string {
	hasChanged := map[string]bool{}
	for _, path := range changed {
		for ; path != "" && !hasChanged[path]; path = queue.Parent(path) {
			hasChanged[path] = true
		}
	}
	innerFirst := slices.SortedStableFunc(slices.Values(rules), func(a, b queue.Rule) int {
		return strings.Compare(a.Path+"/\xff", b.Path+"/\xff")
	})
	var lines []string
	for _, rule := range innerFirst {
		if rule.Reload != "" && (!rule.IfChanged || hasChanged[rule.Path]) {
			lines = append(slices.DeleteFunc(lines, func(line string) bool { return line == rule.Reload }), rule.Reload)
		}
	}
	return lines
}

// check runs the checks, up to the first that fails.
func (job *Job) check(shell Shell) error {
	for _, line := range Checks(job.Rules) {
		if err := shell(line); err != nil {
			return err
		}
	}
	return nil
}

// reload runs the reloads that are due, even after one has failed. It removes the paths from pending whose reloads have
// all succeeded.
func (job *Job) reload(pending map[string]bool, shell Shell) error {
	var failures []error
	failed := host.PathSet{}
	for _, line := range Reloads(job.Rules, slices.Collect(maps.Keys(pending))) {
		err := shell(line)
		if err == nil {
			continue
		}
		failures = append(failures, err)
		for _, rule := range job.Rules {
			failed[rule.Path] = failed[rule.Path] || rule.Reload == line
		}
	}
	reloaded := job.reloaded()
	maps.DeleteFunc(pending, func(path string, _ bool) bool { return reloaded.Covers(path) && !failed.Covers(path) })
	return errors.Join(failures...)
}

package queue

import (
	"slices"
	"strings"
)

// Rule says how a tracked path is copied, and which commands follow a change of it.
type Rule struct {
	Path string // absolute
	Off  bool   // the path is excepted from the rule above it, on all servers

	Mode, Owner string // as given to iwx-queue push; "" keeps each file's own
	Delete      bool   // the nodes delete what the manager deletes
	Follow      bool   // symbolic links are replaced by their targets

	Check     string // shell command; if it fails, the old files are restored
	Reload    string // shell command
	IfChanged bool   // reload only after a change
	NodesOnly bool   // the commands do not run on the manager
	Rolling   string // how many nodes take a change at a time, such as "2" or "25%"
	Timeout   string // of the commands, as time.Duration prints it; "" means queue.timeout
}

func (r *Rule) fields() []field {
	return []field{
		{1, &r.Path}, {2, &r.Off}, {3, &r.Mode}, {4, &r.Owner}, {5, &r.Delete}, {6, &r.Follow},
		{7, &r.Check}, {8, &r.Reload}, {9, &r.IfChanged}, {10, &r.NodesOnly}, {11, &r.Rolling}, {12, &r.Timeout},
	}
}

// HasCommands reports whether the rule has a check or a reload.
func (r Rule) HasCommands() bool { return r.Check != "" || r.Reload != "" }

// Equates reports whether a server's file counts as a version. A mode or an owner in the rule is only meant for the nodes,
// so then the content decides.
func (r Rule) Equates(version, found *Item) bool {
	return version.Matches(found) || r.Mode+r.Owner != "" && version.HasContentOf(found)
}

// Flags returns the flags of iwx-queue push that set the rule's options, without its check and its reload.
func (r Rule) Flags() []string {
	var words []string
	for _, flag := range [][2]string{
		{"--rolling", r.Rolling}, {"--mode", r.Mode}, {"--owner", r.Owner}, {"--timeout", r.Timeout},
	} {
		if flag[1] != "" {
			words = append(words, flag[0], flag[1])
		}
	}
	if r.Follow {
		words = append(words, "--follow-links")
	}
	if r.NodesOnly {
		words = append(words, "--nodes-only")
	}
	if r.Delete {
		words = append(words, "--delete")
	}
	return words
}

// CommandFlags returns the flags that set the rule's check and reload.
func (r Rule) CommandFlags() []string {
	var words []string
	if r.Check != "" {
		words = append(words, "--check", r.Check)
	}
	if r.Reload != "" {
		words = append(words, "--reload", r.Reload)
	}
	if r.IfChanged {
		words = append(words, "--if-changed")
	}
	return words
}

// Rules has rules by their paths.
type Rules map[string]Rule

// Owner returns the rule with the longest path that is at or above name. If there is none, the result is off.
func (r Rules) Owner(name string) Rule {
	for ; name != ""; name = Parent(name) {
		if rule, found := r[name]; found {
			return rule
		}
	}
	return Rule{Off: true}
}

// Tracks reports whether a rule that is not off owns a path.
func (r Rules) Tracks(name string) bool { return !r.Owner(name).Off }

// Mirrors reports whether a tracked path is at or below a rule that deletes.
func (r Rules) Mirrors(name string) bool {
	for ; name != ""; name = Parent(name) {
		if rule := r[name]; rule.Delete || rule.Off {
			return rule.Delete
		}
	}
	return false
}

// Sorted returns the rules in the order of their paths.
func (r Rules) Sorted() []Rule {
	list := make([]Rule, 0, len(r))
	for _, rule := range r {
		list = append(list, rule)
	}
	slices.SortFunc(list, func(a, b Rule) int { return strings.Compare(a.Path, b.Path) })
	return list
}

// Parent returns the directory above a clean absolute path, or "" if that is the root directory.
func Parent(name string) string { return name[:max(strings.LastIndexByte(name, '/'), 0)] }

// Exception names the servers that keep their own version of a tracked path.
type Exception struct {
	Path    string
	Servers []string // their IDs; without any, the exception ends
}

func (e *Exception) fields() []field { return []field{{1, &e.Path}, {2, &e.Servers}} }

package pushes

import (
	"cmp"
	"strings"
	"time"

	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
)

// Options say what to push, and how.
type Options struct {
	entries.Audience
	All        bool     // push all tracked files
	Names      []string // otherwise these files and directories of this server
	NoBaseline bool     // do not track the paths, although the push is for all nodes
	Sensitive  bool
	Overwrite  bool // replace what the nodes have changed themselves
	Force      bool // push files that may be out of date, and skip the checks for likely mistakes
	Quiet      bool // print only warnings

	// These change the rules of the paths; see queue.Rule. A nil command stays as it is, and an empty one is removed.
	Mode, Owner    string
	Delete, Follow bool
	Check, Reload  *string
	IfChanged      bool
	NodesOnly      bool
	Timeout        *time.Duration
}

// NamesAnything reports whether the options name files or nodes, or change a rule.
func (o Options) NamesAnything() bool {
	hasCommands := o.Check != nil || o.Reload != nil
	return len(o.Names) > 0 || !o.IsZero() || o.Baseline || o.NoBaseline || o.Sensitive || hasCommands || o.given() != queue.Rule{}
}

// given returns the options that were given, as a rule without a path.
func (o Options) given() queue.Rule { return o.change(queue.Rule{}) }

// change returns a rule with the options that were given. The others stay, except for those that only say how to run a
// command that is replaced.
func (o Options) change(rule queue.Rule) queue.Rule {
	rule.Mode, rule.Owner, rule.Rolling = cmp.Or(o.Mode, rule.Mode), cmp.Or(o.Owner, rule.Owner), cmp.Or(o.Rolling, rule.Rolling)
	rule.Delete, rule.Follow = rule.Delete || o.Delete, rule.Follow || o.Follow
	if o.Check != nil {
		rule.Check, rule.NodesOnly = *o.Check, false
	}
	if o.Reload != nil {
		rule.Reload, rule.NodesOnly, rule.IfChanged = *o.Reload, false, false
	}
	rule.IfChanged, rule.NodesOnly = rule.IfChanged || o.IfChanged, rule.NodesOnly || o.NodesOnly
	if o.Timeout != nil {
		rule.Timeout = o.Timeout.String()
	}
	return rule
}

// line returns the command as it was typed, with absolute paths.
func (o Options) line(paths []string) string {
	words := []string{"iwx-queue", "push"}
	add := func(isGiven bool, more ...string) {
		if isGiven {
			words = append(words, more...)
		}
	}
	add(o.All, "--all")
	add(o.Baseline, "--baseline")
	add(o.NoBaseline, "--no-baseline")
	add(len(o.Include) > 0, "--node", strings.Join(o.Include, ","))
	add(len(o.Exclude) > 0, "--exclude", strings.Join(o.Exclude, ","))
	add(true, o.given().Flags()...)
	add(o.Sensitive, "--sensitive")
	add(o.Overwrite, "--overwrite")
	add(true, o.given().CommandFlags()...)
	add(!o.All, paths...)
	return queue.Join(words)
}

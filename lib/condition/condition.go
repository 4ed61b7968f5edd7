// Package condition describes what is well or unwell on a server. Status pages, alerts and metrics all use it.
package condition

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Severity is how much something needs attention.
type Severity int

// The severities in their order.
const (
	OK      Severity = iota // as it should be
	Warning                 // works, but needs attention
	Unknown                 // nobody could find out
	Failed                  // does not work
)

func (s Severity) String() string { return [...]string{"ok", "warning", "unknown", "failed"}[s] }

// MarshalText implements encoding.TextMarshaler.
func (s Severity) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. A word that only another version of iwx knows becomes Unknown.
func (s *Severity) UnmarshalText(text []byte) error {
	*s = Unknown
	for _, known := range []Severity{OK, Warning, Failed} {
		if known.String() == string(text) {
			*s = known
		}
	}
	return nil
}

// Condition is the state of one thing that a server has. All status pages show conditions,
// with the same words and the same next command.
type Condition struct {
	Kind     string    `json:"kind"`     // one of the constants in kinds.go
	Item     string    `json:"item"`     // which one of the kind: "/srv/iwx"; "" if there is only one
	Node     string    `json:"node"`     // whose it is; "" for this server
	State    string    `json:"state"`    // "ok", or a word of its kind: "halted"
	Severity Severity  `json:"severity"` // how much it needs attention
	Since    time.Time `json:"since"`    // zero: unknown
	Detail   string    `json:"detail"`   // one line, may be ""
	Hint     string    `json:"hint"`     // the next command, a line each; HintFor replaces {node}, {nodes} and {list}

	// Covers has a line for each site or zone that one condition sums up, so that a further one gets its own alert.
	Covers string `json:"-"`

	// Only a List has these in its JSON.
	Headline  string `json:"headline,omitempty"`  // optional: the cause for an alert's subject, such as "MariaDB on web1 cannot start"
	Temporary bool   `json:"temporary,omitempty"` // OK for the moment: "replaying", "paused"
	Advice    bool   `json:"advice,omitempty"`    // OK, but worth a note in iwx-cluster-setup status
}

// MarshalJSON writes the time in UTC, and the hint with the name of the node if the
// condition needs attention.
func (c Condition) MarshalJSON() ([]byte, error) {
	type fields Condition // has no methods
	f := struct {
		fields
		Since string `json:"since"`
	}{fields(c), human.Timestamp(c.Since)}
	f.Hint, f.Headline, f.Temporary, f.Advice = "", "", false, false
	if c.Severity != OK {
		f.Hint = c.HintFor([]string{c.Node})
	}
	return json.Marshal(f)
}

// Mark returns the state, coloured by severity.
func (c Condition) Mark() human.Mark {
	switch {
	case c.Severity > Warning:
		return human.Mark{Text: c.State, Level: human.Bad}
	case c.Severity == Warning, c.Temporary:
		return human.Mark{Text: c.State, Level: human.Warn}
	}
	return human.Mark{Text: c.State, Level: human.Good}
}

// HintFor returns the hint with its placeholders replaced: {nodes} by all names, {list} by the same with commas,
// and {node} by the only one, or NAME.
func (c Condition) HintFor(nodes []string) string {
	one := nodes[0]
	if len(nodes) > 1 {
		one = "NAME"
	}
	return strings.NewReplacer("{nodes}", strings.Join(nodes, " "), "{list}", strings.Join(nodes, ","), "{node}", one).Replace(c.Hint)
}

// Here returns the condition as the server itself shows it, without its name.
func (c Condition) Here() Condition {
	c.Hint, c.Node = c.HintFor([]string{c.Node}), ""
	return c
}

// Describe returns the condition as a line: "storage /srv/iwx: hung for 3m: no answer".
func (c Condition) Describe(now time.Time) string {
	line := strings.TrimSpace(c.Kind+" "+c.Item) + ": " + c.State
	if c.Severity != OK && !c.Since.IsZero() {
		line += " for " + human.Age(wait.Since(c.Since, now))
	}
	if c.Node != "" {
		line += " on " + c.Node
	}
	if c.Detail != "" {
		line += ": " + c.Detail
	}
	return line
}

// NeedingAttention returns the conditions that need attention, the most severe first.
func NeedingAttention(list []Condition) []Condition {
	list = slices.DeleteFunc(slices.Clone(list), func(c Condition) bool { return c.Severity == OK })
	slices.SortStableFunc(list, func(a, b Condition) int { return cmp.Compare(b.Severity, a.Severity) })
	return list
}

// StateOf returns the state of the most severe condition of a kind as a Mark, or nil if list has none of
// the kind. At equal severity, a temporary condition wins.
func StateOf(list []Condition, kind string) any {
	var worst *Condition
	for i := range list {
		c := &list[i]
		if c.Kind == kind && (worst == nil || c.Severity > worst.Severity || c.Severity == worst.Severity && c.Temporary && !worst.Temporary) {
			worst = c
		}
	}
	if worst == nil {
		return nil
	}
	return worst.Mark()
}

// Problems returns one coloured, indented line for each condition that needs attention, the most severe
// first. Nodes with the same kind, item and state share a line. Status pages print the lines below their
// summary.
func Problems(list []Condition, now time.Time) (lines []human.Mark) {
	problemOf := func(c Condition) Condition { return Condition{Kind: c.Kind, Item: c.Item, State: c.State} }
	worst := NeedingAttention(list)
	nodes, shown := map[Condition][]string{}, map[Condition]bool{}
	for _, c := range worst {
		if c.Node != "" && !slices.Contains(nodes[problemOf(c)], c.Node) {
			nodes[problemOf(c)] = append(nodes[problemOf(c)], c.Node)
		}
	}
	for _, c := range worst {
		text := c.Describe(now)
		if names := nodes[problemOf(c)]; c.Node != "" && len(names) > 1 {
			if shown[problemOf(c)] {
				continue
			}
			shown[problemOf(c)] = true
			text = problemOf(c).Describe(now) + " on " + human.JoinAtMost(names, 5)
		}
		lines = append(lines, human.Mark{Text: "  " + text, Level: c.Mark().Level})
	}
	return lines
}

// Tally counts the conditions by state, the most severe first: "5 nodes: 2 halted (web3, web4), 1 paused
// (web1), 2 current". things is the text before the colon. It lists names only for states that are not
// good, and omits the count if all have the same good state.
func Tally(things string, list []Condition) string {
	names, byState := map[string][]string{}, map[string]Condition{}
	for _, c := range list {
		names[c.State], byState[c.State] = append(names[c.State], cmp.Or(c.Node, c.Item)), c
	}
	states := slices.SortedFunc(maps.Keys(names), func(a, b string) int {
		// At equal severity, the colour puts temporary states such as paused before current.
		return cmp.Or(cmp.Compare(byState[b].Severity, byState[a].Severity), cmp.Compare(byState[b].Mark().Level, byState[a].Mark().Level), cmp.Compare(a, b))
	})
	parts := make([]string, len(states))
	for i, state := range states {
		parts[i] = fmt.Sprintf("%d %s", len(names[state]), state)
		if byState[state].Mark().Level != human.Good {
			parts[i] += " (" + human.JoinAtMost(names[state], 5) + ")"
		} else if len(states) == 1 {
			parts[i] = state
		}
	}
	return things + ": " + strings.Join(parts, ", ")
}

package condition

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"iwx/lib/sys/fault"
)

// List is a list of conditions as a board stores it, and as a node reports it. Unlike that of a Condition, its JSON keeps
// every field as it is.
type List []Condition

// MarshalJSON implements json.Marshaler.
func (l List) MarshalJSON() ([]byte, error) {
	type fields Condition // has no methods
	plain := make([]fields, len(l))
	for i, c := range l {
		plain[i] = fields(c)
	}
	return json.Marshal(plain)
}

// The limits of a node's list. Those of the texts are in bytes.
const (
	MaxReported = 200

	maxWord      = 40 // a kind or a state
	maxItem      = 300
	maxText      = 600 // a detail, or all lines of a hint
	maxHintLines = 5
)

// Bounded returns the conditions as a node may report them: at most MaxReported, with short, printable texts. A list that
// is cut keeps the most severe condition of each kind, and ends with one that counts the rest. Repeating it changes nothing.
func (l List) Bounded() List {
	var bounded List
	for _, c := range l.cut() {
		c.Kind, c.State = printable(c.Kind, maxWord), printable(c.State, maxWord)
		c.Item, c.Headline = printable(c.Item, maxItem), printable(c.Headline, maxItem)
		c.Detail, c.Hint = printable(c.Detail, maxText), printableHint(c.Hint)
		c.Node = "" // Whoever receives the list knows whose it is.
		bounded = append(bounded, c)
	}
	return bounded
}

func (l List) cut() List {
	if len(l) <= MaxReported {
		return l
	}
	bySeverity := slices.Clone(l)
	slices.SortStableFunc(bySeverity, func(a, b Condition) int { return cmp.Compare(b.Severity, a.Severity) })
	var firsts, others List
	seen := map[string]bool{}
	for _, c := range bySeverity {
		if seen[c.Kind] {
			others = append(others, c)
			continue
		}
		seen[c.Kind] = true
		firsts = append(firsts, c)
	}
	ordered := slices.Concat(firsts, others)
	kept, dropped := ordered[:MaxReported-1], ordered[MaxReported-1:]
	rest := Condition{
		Kind: dropped[0].Kind, State: dropped[0].State, Severity: dropped[0].Severity, Advice: dropped[0].Advice,
		Detail: fmt.Sprintf("and %d more conditions", len(dropped)), Hint: "on {node}: iwx-cluster-setup status",
	}
	return append(kept, rest)
}

// printable returns text as one line of at most limit bytes, with a space for each character that a terminal could act on.
func printable(text string, limit int) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
	if len(text) <= limit {
		return text
	}
	return fault.Shorten(text, limit-len("…"))
}

func printableHint(hint string) string {
	var lines []string
	room := maxText
	for line := range strings.SplitSeq(hint, "\n") {
		line = printable(line, maxText)
		room -= len(line)
		if room < 0 || len(lines) == maxHintLines {
			break
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

// ReportedBy returns a condition that a node has sent, as the manager shows it. Nobody should take the node's advice for
// the manager's, so each line of the hint begins with the node.
func (c Condition) ReportedBy(node string) Condition {
	var lines []string
	for line := range strings.Lines(c.Hint) {
		if !strings.HasPrefix(line, "on {node}") && !strings.HasPrefix(line, "on {nodes}") {
			line = "according to {nodes}: " + line
		}
		lines = append(lines, line)
	}
	c.Node, c.Hint = node, strings.Join(lines, "")
	return c
}

package cli

import (
	"fmt"
	"time"

	"iwx/lib/condition"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Conditions is the value of a column: a line for each condition, an object in JSON.
func Conditions(list []condition.Condition, now time.Time) Block {
	text := lists.Join(list, "\n", func(c condition.Condition) string { return c.Describe(now) })
	return Block{Text: human.Text(text), Value: append([]condition.Condition{}, list...)}
}

// maxHints is the limit for hints; there are more only if everything is broken.
const maxHints = 6

// FinishStatus ends a status page. If the output is for people, it prints the hint of each condition that
// needs attention; nodes with the same hint share it. It returns an error with exit code 3 and no message,
// or nil if no condition needs attention.
func (c *Context) FinishStatus(o Output, list []condition.Condition) error {
	list = condition.NeedingAttention(list)
	if len(list) == 0 {
		return nil
	}
	var hints []string
	nodes := map[string][]string{}
	for _, one := range list {
		if nodes[one.Hint] == nil && one.Hint != "" {
			hints = append(hints, one.Hint)
		}
		nodes[one.Hint] = lists.AppendNew(nodes[one.Hint], one.Node)
	}
	if !o.Human() {
		hints = nil
	}
	for i, hint := range hints {
		if i == maxHints {
			c.Hint(fmt.Sprintf("%d more hints are not shown; check each server separately to see them", len(hints)-i))
			break
		}
		c.Hint(condition.Condition{Hint: hint}.HintFor(nodes[hint]))
	}
	return Exit(fault.Unhealthy)
}

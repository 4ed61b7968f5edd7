package entries

import (
	"fmt"
	"math"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Audience says which nodes run a new entry. The zero value stands for all present nodes at once.
type Audience struct {
	cluster.Selection
	Baseline bool   // nodes that join later run it too
	Rolling  string // how many nodes run it at a time, such as "2" or "25%"; "" means all
}

// CheckSensitive refuses a sensitive entry for the baseline: it is erased, so nodes that join later cannot replay it.
func (a Audience) CheckSensitive(sensitive bool) error {
	if !a.Baseline || !sensitive {
		return nil
	}
	return fault.Hint(fault.New(fault.Usage, "--baseline keeps an entry for future nodes, but --sensitive erases it"),
		"use only one of them")
}

// targets returns the targets of an entry for the audience, and the present members among them. nodes has all members.
func (a Audience) targets(nodes []cluster.Node) (targets queue.Targets, found []cluster.Node, err error) {
	switch {
	case len(a.Include) > 0 && a.Baseline:
		return targets, nil, fault.New(fault.Usage, "--baseline applies to all nodes and cannot be used with --node")
	case len(a.Exclude) > 0 && a.Baseline:
		return targets, nil, fault.New(fault.Usage, "--baseline applies to all nodes and cannot be used with --exclude")
	case a.Baseline:
		targets, found = queue.Targets{Scope: queue.ScopeBaseline}, nodes
	case a.IsZero():
		targets, found = queue.Members(), nodes
	default:
		if found, err = selectMembers(nodes, a.Selection); err != nil {
			return targets, nil, err
		}
		targets = queue.Nodes(lists.Map(found, NodeID)...)
	}
	targets.Rolling, err = ParseRolling(a.Rolling, len(found))
	return targets, found, err
}

// ParseRolling returns how many of the nodes run an entry at a time; 0 for "". A percentage is rounded down, but to
// no fewer than one node.
func ParseRolling(text string, nodes int) (uint16, error) {
	if text == "" {
		return 0, nil
	}
	number, isShare := strings.CutSuffix(text, "%")
	n, err := input.Number(number, 1, math.MaxUint16)
	switch {
	case isShare && (err != nil || n > 100):
		return 0, fault.New(fault.Usage, "--rolling: %.40q is not a percentage from 1%% to 100%%", text)
	case err != nil:
		return 0, fault.New(fault.Usage, "--rolling: %w", err)
	case isShare:
		return uint16(max(1, int(n)*nodes/100)), nil
	}
	return uint16(n), nil
}

// AtATime returns the limit of a rolling entry in words, "" if there is none.
func AtATime(t queue.Targets) string {
	if t.Rolling == 0 {
		return ""
	}
	return fmt.Sprintf(", %d at a time", t.Rolling)
}

package readings

import (
	"slices"
	"strings"
)

// moreRows stands for a field in permitted: the result may gain rows, but must keep those that it had.
const moreRows = "+"

// A permission lets some fields of some verbs differ after two switchovers.
type permission struct {
	verbs  string // separated by commas
	fields string // JSON keys, separated by spaces
	reason string
}

// permitted lists the differences that are not faults. Before you add one, ask whether an administrator would mind it.
func permitted() []permission {
	return []permission{
		{"iwx-queue log", moreRows, "A switchover begins an epoch, and records its changes."},
		{"iwx-mail log", moreRows, "iwx-mail check sends test messages."},
	}
}

// An allowance is what may differ in the result of one command.
type allowance struct {
	fields []string
	grows  bool
}

func allowanceFor(command string) allowance {
	var a allowance
	for _, p := range permitted() {
		if isOneOf(command, strings.Split(p.verbs, ", ")) {
			a.fields = append(a.fields, strings.Fields(p.fields)...)
		}
	}
	a.grows = slices.Contains(a.fields, moreRows)
	return a
}

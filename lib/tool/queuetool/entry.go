package queuetool

import (
	"cmp"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

type releaseVerb struct {
	Held string `arg:"" complete:"held" help:"Held command, such as h1, or a range such as h1-h3."`
	waitFlags
}

// Run queues a held command for the nodes. A command is held, without a number in the log, while iwx-queue
// run runs it on the manager, and stays held if that is cut short.
func (v *releaseVerb) Run(c *cli.Context, server *local.Server) error {
	return entries.Each(c, server, v.Held, func(name entries.Name) error { return v.release(c, server, name) })
}

func (v *releaseVerb) release(c *cli.Context, server *local.Server, name entries.Name) error {
	if name.Held == 0 {
		return fault.Hint(fault.New(fault.Usage, "entry %s is not held: it is already queued for the nodes", v.Held), "iwx-queue show %s", v.Held)
	}
	op, targets, err := entries.Release(c, server, name.Held)
	if err != nil {
		return err
	}
	return v.waitRun(c, server, op.Seq, op.Seq, targets)
}

// heldState returns the state of a held command.
func heldState(h *state.Held) human.Mark {
	if held.IsRunning(h) {
		return human.Mark{Text: "running here"}
	}
	return human.Mark{Text: "held", Level: human.Warn}
}

// heldHint returns the commands for a held command whose run was cut short.
func heldHint(h *state.Held) string {
	return entries.HeldName(h.ID) + " was interrupted here: " + held.Hint(h)
}

// progressMark returns the overall state of the entry as a coloured word. withNames adds the affected nodes, for
// people: "halted on web2".
func progressMark(p entries.Progress, withNames bool) human.Mark {
	on := func(word string, names []string) human.Mark {
		if withNames {
			word += " on " + human.JoinAtMost(names, 4)
		}
		return human.Mark{Text: word, Level: human.Bad}
	}
	switch {
	case p.Cancelled:
		return human.Mark{Text: "cancelled"}
	case len(p.Halted) > 0:
		return on(cluster.StateHalted, p.Halted)
	case len(p.Unknown) > 0:
		return on(cluster.StateUnknown, p.Unknown)
	case p.Total == 0:
		return human.Mark{Text: "no nodes"}
	case p.Done == p.Total:
		return human.Mark{Text: "done", Level: human.Good}
	case p.Done+len(p.Skipped) == p.Total:
		skipped := on(string(queue.Skipped), p.Skipped)
		skipped.Level = human.Warn
		return skipped
	case p.Running > 0 || p.Done > 0:
		return human.Mark{Text: cluster.StateReplaying}
	}
	return human.Mark{Text: waits}
}

// targetNames returns the targets of an entry in words. names has the names of the nodes, by id.
func targetNames(t queue.Targets, names map[string]string) string {
	switch t.Scope {
	case queue.ScopeBaseline:
		return "all, and those that join later" + entries.AtATime(t)
	case queue.ScopeMembers:
		return "all" + entries.AtATime(t)
	}
	list := lists.Map(t.Nodes, func(id string) string { return cmp.Or(names[id], id) })
	slices.Sort(list)
	return strings.Join(list, ", ") + entries.AtATime(t)
}

package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/pushes"
)

type undoVerb struct {
	Entry  string  `arg:"" complete:"undoable-entry" help:"Number of the push, or a range."`
	Check  string  `placeholder:"COMMAND" help:"Shell command to run on the restored files; if it fails, the pushed files stay."`
	Reload *string `placeholder:"COMMAND" empty:"" help:"Shell command to run afterwards (default: the push's own)."`
	DryRun bool    `help:"Only show what would change on each node."`
	waitFlags
	cli.Yes
}

// Run undoes the pushes, the newest first.
func (v *undoVerb) Run(c *cli.Context, server *local.Server) error {
	names, err := entries.Find(c, server, v.Entry)
	for i := len(names) - 1; i >= 0 && err == nil; i-- {
		err = v.undo(c, server, names[i])
	}
	return err
}

// undo queues an entry with which each node restores its own former files.
func (v *undoVerb) undo(c *cli.Context, server *local.Server, name entries.Name) error {
	undo, err := pushes.RehearseUndo(c, server, name, v.Check, v.Reload)
	if err != nil {
		return err
	}
	if v.DryRun {
		return printComparison(c, undo.Answers, false)
	}
	if err := undo.Prepare(c, v.Yes.Yes); err != nil {
		return err
	}
	return queueBatch(c, undo.Batch, v.waitFlags, false)
}

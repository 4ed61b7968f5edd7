package queuetool

import (
	"encoding/gob"
	"errors"
	"fmt"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/queue/pushes"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// compare shows how the files differ on each node, and what a push would change.
func (v *pushVerb) compare(c *cli.Context, server *local.Server) error {
	draft, err := pushes.Read(c, server, v.options(), true)
	if err != nil {
		return err
	}
	draft.ReportLost()
	answers, err := draft.Compare(c)
	if err != nil {
		return err
	}
	differs := slices.ContainsFunc(answers, func(a pushes.Answer) bool { return len(a.Diff) > 0 })
	hasFailed := slices.ContainsFunc(answers, func(a pushes.Answer) bool { return a.Error != "" })
	switch {
	case !v.All || v.JSON || differs || hasFailed:
		err = printComparison(c, answers, v.JSON)
	case !v.Quiet && draft.Lost == nil && !draft.HasLostFiles():
		c.Notef("all servers have the tracked files")
	}
	if err == nil && v.ExitCode && (differs || v.All && draft.HasLostFiles()) && draft.Lost == nil {
		err = cli.Exit(fault.Failed)
	}
	return exitIfLost(c, draft, err)
}

// printComparison prints the answers of the nodes to a comparison. It fails unless all nodes were compared, and would
// take the push.
func printComparison(c *cli.Context, answers []pushes.Answer, asJSON bool) (err error) {
	var compared []cli.ServerOutput
	var failures []error
	code := fault.Unhealthy
	for _, a := range answers {
		if a.IsUnreachable {
			code = fault.Busy
		}
		if a.Error != "" {
			failures = append(failures, fault.Errorf("%s was not compared: %s", a.Node, a.Error))
			continue
		}
		if a.Conflicts != nil {
			failures = append(failures, fault.Errorf("%s has changed some of the same files", a.Node))
		}
		text := a.Diff
		if len(text) == 0 {
			text = []byte("no changes\n")
		}
		for _, path := range a.Extras {
			text = fmt.Appendf(text, "%s: not on the manager; stays without --delete\n", queue.Quote(path))
		}
		compared = append(compared, cli.ServerOutput{Server: a.Node, Stdout: text})
	}
	if asJSON {
		err = cli.Table[pushes.Answer]{Singular: "node", Plural: "nodes", Columns: []cli.Column[pushes.Answer]{
			{Name: "node", Value: func(a pushes.Answer) any { return a.Node }},
			{Name: "changed", Value: func(a pushes.Answer) any {
				if a.Error != "" {
					return nil
				}
				return len(a.Diff) > 0
			}},
			{Name: "diff", Value: func(a pushes.Answer) any { return human.Text(a.Diff) }},
			{Name: "error", Value: func(a pushes.Answer) any { return a.Error }},
			{Name: "extra", Value: func(a pushes.Answer) any { return lists.Map(a.Extras, queue.Quote) }},
		}}.Write(c, cli.Output{JSON: true}, answers)
	} else if err = c.PrintGrouped(compared); len(answers) == 0 {
		c.Notef("there are no nodes to compare")
	}
	if err != nil || failures == nil {
		return err
	}
	c.PrintError(errors.Join(failures...))
	return cli.Exit(code)
}

// printDiff is a node's part of a comparison by a manager of release 0.2.3587.
func printDiff(c *cli.Context, secret bool) error {
	var push queue.Push
	if err := gob.NewDecoder(c.Stdin).Decode(&push); err != nil {
		return fault.Errorf("cannot read the files to compare: %w", err)
	}
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	text, extras, err := receive.DiffEarlier(c, server, &push, secret)
	if err != nil {
		return err
	}
	for _, path := range extras {
		c.Notef("%s", queue.Quote(path))
	}
	return c.PrintFile(string(text))
}

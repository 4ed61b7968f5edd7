package queuetool

import (
	"encoding/gob"
	"errors"
	"fmt"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/ops/queue/pushes"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// compare shows what some pushes would change on each node.
func (v *pushVerb) compare(c *cli.Context, server *local.Server, list []pushes.Options) error {
	answers, err := pushes.CompareAll(c, server, list)
	if err != nil {
		return err
	}
	if err := printComparison(c, answers, v.JSON); err != nil {
		return err
	}
	if v.ExitCode && slices.ContainsFunc(answers, func(a adhoc.Answer) bool { return len(a.Stdout) > 0 }) {
		return cli.Exit(fault.Failed)
	}
	return nil
}

// printComparison prints the answers of the nodes to a comparison. It fails unless all nodes were compared.
func printComparison(c *cli.Context, answers []adhoc.Answer, asJSON bool) (err error) {
	var compared []cli.ServerOutput
	var failures []error
	code := fault.Unhealthy
	for _, a := range answers {
		if a.Failure() == "" {
			if len(a.Stdout) == 0 {
				a.Stdout = []byte("no changes\n")
			}
			for _, path := range pushes.Extras(a) {
				a.Stdout = fmt.Appendf(a.Stdout, "%s: not on the manager; stays without --delete\n", path)
			}
			compared = append(compared, cli.ServerOutput{Server: a.Server, Stdout: a.Stdout})
			continue
		}
		if a.Outcome == adhoc.OutcomeUnreachable || a.Outcome == cluster.OutcomeUnknown {
			code = fault.Busy
		}
		failures = append(failures, fault.Errorf("%s was not compared: %s", a.Server, a.Failure()))
	}
	if asJSON {
		err = cli.Table[adhoc.Answer]{Singular: "node", Plural: "nodes", Columns: []cli.Column[adhoc.Answer]{
			{Name: "node", Value: func(a adhoc.Answer) any { return a.Server }},
			{Name: "changed", Value: func(a adhoc.Answer) any {
				if a.Failure() != "" {
					return nil
				}
				return len(a.Stdout) > 0
			}},
			{Name: "diff", Value: func(a adhoc.Answer) any { return human.Text(a.Stdout) }},
			{Name: "error", Value: func(a adhoc.Answer) any { return a.Failure() }},
			{Name: "extra", Value: func(a adhoc.Answer) any { return pushes.Extras(a) }},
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

// printDiff is the node's part of a comparison.
func printDiff(c *cli.Context, secret bool) error {
	var push queue.Push
	if err := gob.NewDecoder(c.Stdin).Decode(&push); err != nil {
		return fault.Errorf("cannot read the files to compare: %w", err)
	}
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	node := receive.Here(c, server)
	text, err := node.Diff(c, &push, secret)
	if err != nil {
		return err
	}
	if !push.IsUndo() {
		extras, err := node.Extras(&push)
		if extras = lists.Map(extras, queue.Quote); err != nil {
			extras = append(extras, "(and more)")
		}
		for _, path := range extras {
			c.Notef("%s", path)
		}
	}
	return c.PrintFile(string(text))
}

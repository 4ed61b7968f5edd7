// Package preview prints the plans of the verbs that copy, move or delete sites and accounts.
package preview

import (
	"iwx/lib/cli"
	"iwx/lib/ops/sites/plan"
)

func table() cli.Table[plan.Step] {
	return cli.Table[plan.Step]{Singular: "step", Plural: "steps", Empty: "nothing to do", Columns: []cli.Column[plan.Step]{
		{Name: "action", Value: func(s plan.Step) any { return s.Action }},
		{Name: "kind", Value: func(s plan.Step) any { return s.Kind }},
		{Name: "name", Value: func(s plan.Step) any { return s.Name }},
		{Name: "detail", Value: func(s plan.Step) any { return s.Detail }, Wrap: true},
	}}
}

// Check fails if the flags name a column that plans do not have.
func Check(o cli.Output) error { return table().Check(o) }

// Write prints a plan.
func Write(c *cli.Context, o cli.Output, steps plan.Steps) error { return table().Write(c, o, steps) }

// Run prints the plan of a dry run. Otherwise it calls run, after printing the plan if the output is for a script.
func Run(c *cli.Context, o cli.Output, dryRun bool, steps plan.Steps, run func() error) error {
	if err := Check(o); err != nil {
		return err
	}
	if dryRun || !o.Human() {
		if err := Write(c, o, steps); err != nil {
			return err
		}
	}
	if dryRun {
		return nil
	}
	return run()
}

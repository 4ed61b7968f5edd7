// Package view prints the pages that several tools share.
package view

import (
	"fmt"

	"iwx/lib/cli"
	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Checks prints a verdict, passed or failed, and the checks. It returns a silent error, exit code 3, if
// a check has failed.
func Checks(c *cli.Context, o cli.Output, checks []prereq.Check, passed, failed string) error {
	n := len(lists.Filter(checks, func(check prereq.Check) bool { return check.Status == prereq.Fail }))
	if o.Human() {
		if n > 0 {
			passed = fmt.Sprintf("%s: %d of %d checks failed", failed, n, len(checks))
		}
		if err := c.Printf("%s\n", passed); err != nil {
			return err
		}
	}
	levels := map[prereq.Status]human.Level{prereq.OK: human.Good, prereq.Warn: human.Warn, prereq.Fail: human.Bad}
	table := cli.Table[prereq.Check]{Singular: "check", Plural: "checks", Columns: []cli.Column[prereq.Check]{
		{Name: "check", Value: func(c prereq.Check) any { return c.Name }},
		{Name: "status", Value: func(c prereq.Check) any { return human.Mark{Text: string(c.Status), Level: levels[c.Status]} }},
		{Name: "detail", Value: func(c prereq.Check) any { return c.Detail }, Wrap: true},
		{Name: "remedy", Value: func(c prereq.Check) any { return c.Remedy }, Wrap: true},
	}}
	if err := table.Write(c, o, checks); err != nil || n == 0 {
		return err
	}
	return cli.Exit(fault.Unhealthy)
}

package sitetool

import (
	"fmt"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/ops/sites/templatecheck"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type templateCheckVerb struct {
	cli.Output
	Names []string `arg:"" optional:"" name:"name" complete:"template" help:"Templates to test (default: all)."`
}

// Run has the web server test the virtual hosts that the templates make for sample sites and for
// the sites that use them, and attacks a sample. It touches nothing that the web server reads. The
// exit code is 3 when a test fails.
func (v *templateCheckVerb) Run(c *cli.Context, server *local.Server) error {
	results, err := templatecheck.Run(c, server, v.Names)
	if err != nil {
		return err
	}
	return showResults(c, v.Output, results)
}

// showResults prints the results of template check as a table, for people below a line that sums them up.
// Their hints follow on standard error, each once. The exit code is 3 if a test has failed.
func showResults(c *cli.Context, o cli.Output, results []templatecheck.Result) error {
	templatesIn := func(state condition.Severity) (names []string) {
		for _, t := range results {
			if name := t.Template.String(); t.State == state && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		return names
	}
	failing, unprotected, untested := templatesIn(condition.Failed), templatesIn(condition.Warning), templatesIn(condition.Unknown)
	if o.Human() {
		verdict := "all templates passed"
		switch {
		case len(failing) > 0:
			verdict = fmt.Sprintf("the web server rejects the virtual hosts of %s", human.JoinAtMost(failing, 5))
		case len(unprotected) > 0:
			verdict = fmt.Sprintf("sites are not protected by %s", human.JoinAtMost(unprotected, 5))
		case len(untested) > 0:
			verdict = fmt.Sprintf("the templates passed, but these could not be tested here: %s", human.JoinAtMost(untested, 5))
		}
		c.Printf("%s\n", verdict)
	}
	levels := map[condition.Severity]human.Level{condition.OK: human.Good, condition.Failed: human.Bad, condition.Unknown: human.Warn, condition.Warning: human.Warn}
	table := cli.Table[templatecheck.Result]{Singular: "result", Plural: "results", Columns: []cli.Column[templatecheck.Result]{
		{Name: "template", Value: func(t templatecheck.Result) any { return t.Template.Name }},
		{Name: "syntax", Value: func(t templatecheck.Result) any { return t.Template.Syntax }},
		{Name: "with", Value: func(t templatecheck.Result) any { return t.Of }},
		{Name: "state", Value: func(t templatecheck.Result) any { return human.Mark{Text: t.State.String(), Level: levels[t.State]} }},
		{Name: "error", Value: func(t templatecheck.Result) any { return t.Message }, OmitIfEmpty: true, Wrap: true},
	}}
	if err := table.Write(c, o, results); err != nil {
		return err
	}
	printed := map[string]bool{}
	for _, t := range results {
		if !printed[t.Hint] {
			c.Hint(t.Hint)
			printed[t.Hint] = true
		}
	}
	if len(failing) == 0 {
		return nil
	}
	return cli.Exit(fault.Unhealthy)
}

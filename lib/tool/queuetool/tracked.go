package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/queue/pushes"
	"iwx/lib/queue"
)

type trackedVerb struct{ cli.Output }

// Run lists the rules.
func (v *trackedVerb) Run(c *cli.Context, server *local.Server) error {
	rules, err := pushes.ListRules(c, server)
	if err != nil {
		return err
	}
	type row = pushes.ListedRule
	table := cli.Table[row]{Singular: "rule", Plural: "rules", Columns: []cli.Column[row]{
		{Name: "path", Value: func(r row) any { return r.Path }},
		{Name: "files", Value: func(r row) any { return r.Files }},
		{Name: "except", Value: func(r row) any { return r.Except }},
		{Name: "options", Value: func(r row) any { return optionsOf(r) }},
		{Name: "check", Value: func(r row) any { return r.Check }},
		{Name: "reload", Value: func(r row) any { return r.Reload }, Truncate: true},
	}}
	return table.Write(c, v.Output, rules)
}

// optionsOf returns the flags that set a rule, without its commands.
func optionsOf(rule pushes.ListedRule) string {
	words := rule.Flags()
	if rule.IfChanged {
		words = append(words, "--if-changed")
	}
	if rule.IsSensitive {
		words = append(words, "--sensitive")
	}
	return queue.Join(words)
}

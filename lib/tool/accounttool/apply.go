package accounttool

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	"iwx/lib/archive/document"
	"iwx/lib/archive/reconcile"
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/accounts"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
)

type applyVerb struct {
	Delete  bool     `help:"Delete the sites, databases, records and addresses that a list in the file lacks."`
	Publish bool     `help:"Proceed even if visitors then get something that was protected."`
	DryRun  bool     `help:"Show what would change, without changing anything."`
	Share   []string `sep:"none" placeholder:"DOMAIN" complete:"site" help:"Allow an overlap with this name of another account; *.DOMAIN allows only names below it. May be repeated."`
	cli.Yes
	await.Flags
	cli.Output
	Files []string `arg:"" name:"file" complete:"file" help:"Descriptions in TOML or JSON, or - for standard input."`
}

type stepRow struct {
	user string
	reconcile.Step
}

// Run applies all files or none, and lists the steps.
func (v *applyVerb) Run(c *cli.Context, server *local.Server) (err error) {
	table := cli.Table[stepRow]{Singular: "step", Plural: "steps", Columns: []cli.Column[stepRow]{
		{Name: "account", Value: func(r stepRow) any { return r.user }},
		{Name: "action", Value: func(r stepRow) any { return r.Action }},
		{Name: "kind", Value: func(r stepRow) any { return r.Kind }},
		{Name: "name", Value: func(r stepRow) any { return r.Name }},
		{Name: "fields", Value: func(r stepRow) any { return r.Fields }, OmitIfEmpty: true},
	}}
	o := accounts.Options{DryRun: v.DryRun, Await: v.Wanted(), ConfirmMail: func() error { return c.Confirm(v.Yes.Yes, accounts.FirstMail) }}
	o.Publish = v.Publish
	if o.Share, err = site.ParseAliases("", v.Share); err != nil {
		return err
	}
	if v.Delete {
		o.ConfirmDelete = func(what string) error { return c.Confirm(v.Yes.Yes, "delete %s?", what) }
	}
	documents, err := v.read(c)
	if err = cmp.Or(err, table.Check(v.Output)); err != nil {
		return err
	}
	plans, err := accounts.Apply(c, server, documents, o, v.Flags)
	if plans == nil && err != nil {
		return err
	}
	var rows []stepRow
	changed := 0
	for _, p := range plans {
		changed += min(1, len(p.Changes()))
		for _, step := range p.Steps {
			rows = append(rows, stepRow{p.After.User, step})
		}
	}
	if table.Fields = map[string]any{"changed": changed > 0}; rows != nil || !v.Human() {
		err = errors.Join(err, table.Write(c, v.Output, rows))
	}
	switch all := human.Count(len(plans), "account", "accounts"); {
	case changed == 0:
		c.Notef("nothing to change in %s", all)
	case v.DryRun:
		c.Notef("would change %d of %s", changed, all)
	default:
		c.Notef("changed %d of %s", changed, all)
	}
	return err
}

// read returns the descriptions in all files, or the mistakes in all of them. Parsing takes longer than everything else
// if nothing has changed, so a few files are parsed at a time.
func (v *applyVerb) read(c *cli.Context) ([]*document.Document, error) {
	const readers = 4
	var reading sync.Mutex // Standard input may be named twice.
	byFile := make([][]*document.Document, len(v.Files))
	errs := panics.Each(len(v.Files), readers, func(i int) error {
		if v.Files[i] == "-" {
			reading.Lock()
			defer reading.Unlock()
		}
		text, name, err := c.ReadInput(v.Files[i], document.MaxSize)
		if err != nil {
			return err
		}
		byFile[i], err = document.Parse(name, text)
		return err
	})
	var wrong fault.List
	for _, err := range errs {
		wrong.Add(err)
	}
	return slices.Concat(byFile...), wrong.Join()
}

package backuptool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/backup"
	"iwx/lib/snapshot"
)

type diffVerb struct {
	cli.Output
	From   string `placeholder:"TIME" help:"Compare the snapshot with this ID or name, or the latest at this time (default: the one before that of --to)."`
	To     string `placeholder:"TIME" help:"Compare it with the snapshot with this ID or name, or the latest at this time (default: the newest)."`
	Domain string `arg:"" complete:"site" help:"Site name; deleted sites are accepted too."`
}

// Run lists the files that were added, removed or changed.
func (v *diffVerb) Run(c *cli.Context, server *local.Server) (err error) {
	r := backup.New(c, server, backup.Options{})
	since, _, err := snapshot.Parse("--from", v.From, c.Now(), r.Snapshots)
	if err == nil {
		r.At, _, err = snapshot.Parse("--to", v.To, c.Now(), r.Snapshots)
	}
	if err != nil {
		return err
	}
	s, _, err := findSite(c, server, v.Domain, "")
	if err != nil {
		return err
	}
	changes, from, to, err := r.Diff(r.Resolved(s), since)
	if err != nil {
		return err
	}
	if v.Human() {
		c.Notef("from %s to %s", from.Time.Local().Format(time.DateTime), to.Time.Local().Format(time.DateTime))
	}
	return cli.Table[snapshot.Change]{Singular: "change", Plural: "changes", Columns: []cli.Column[snapshot.Change]{
		{Name: "change", Value: func(change snapshot.Change) any {
			if word, known := map[string]string{"+": "added", "-": "removed"}[change.Modifier]; known {
				return word
			}
			return "changed"
		}},
		{Name: "path", Value: func(change snapshot.Change) any { return change.Path }},
	}}.Write(c, v.Output, changes)
}

package backuptool

import (
	"path"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/backup"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
)

type listVerb struct {
	cli.Output
	Path string `placeholder:"PATH" help:"List only the copies of this file or directory, relative to the site's directory."`
	User string `placeholder:"NAME" complete:"user" help:"Look in this user's home directory, even if it belonged to another site."`

	DatabaseName string `placeholder:"NAME" complete:"database" help:"List the dumps of this database, which iwx did not create."`

	Domain string `arg:"" optional:"" complete:"site" help:"Site name; deleted sites are accepted too."`
}

// Run lists all snapshots, or those that have files of the site.
func (v *listVerb) Run(c *cli.Context, server *local.Server) error {
	if v.DatabaseName != "" {
		return v.listDumps(c, server)
	}
	if v.Domain == "" {
		return v.listAll(c, server)
	}
	if v.User != "" {
		if err := site.CheckUser(v.User); err != nil {
			return err
		}
	}
	s, _, err := findSite(c, server, v.Domain, "")
	if err != nil {
		return err
	}
	r := backup.New(c, server, backup.Options{User: v.User})
	copies, from, location, err := r.Backups(r.Resolved(s), v.Path)
	if err != nil {
		return err
	}
	earlier, err := r.FormerUsers(s)
	if err != nil {
		return err
	}
	if len(earlier) > 0 && v.User == "" && v.Human() {
		c.Notef("note: %s was split off account %s; to list the earlier snapshots, add --user %[2]s", s.Domain, earlier[0])
	}
	return cli.Table[snapshot.Copy]{Singular: "backup", Plural: "backups", Empty: "no snapshot contains " + from, Columns: []cli.Column[snapshot.Copy]{
		{Name: "time", Value: func(b snapshot.Copy) any { return cli.Date(b.Time) }},
		{Name: "files", Value: func(b snapshot.Copy) any { return b.Files }},
		{Name: "size", Value: func(b snapshot.Copy) any { return cli.Bytes(b.Size) }},
		{Name: "snapshot", Value: func(b snapshot.Copy) any { return b.ID[:min(len(b.ID), 8)] }, OmitIfNarrow: true}, // as restic(1) shows it
		{Name: "repository", Value: func(snapshot.Copy) any { return location }, Truncate: true},
		{Name: "lacks", Value: func(b snapshot.Copy) any { return b.Lacks().Of(s.Domain) }, OmitIfEmpty: true, Truncate: true},
		{Name: "kept", Value: func(b snapshot.Copy) any { return b.Names() }, OmitIfEmpty: true},
		{Name: "skipped", Value: func(b snapshot.Copy) any { return b.Caches(path.Join("/", server.Root, from)) }, OmitIfEmpty: true, Truncate: true},
	}}.Write(c, v.Output, copies)
}

// listDumps lists the snapshots that have a database which belongs to no site.
func (v *listVerb) listDumps(c *cli.Context, server *local.Server) error {
	if v.Domain+v.Path+v.User != "" {
		return fault.Hint(fault.New(fault.Usage, "--database-name cannot be combined with a site, --path or --user"),
			"for the database of a site: iwx-backup list DOMAIN --path database.sql")
	}
	copies, location, err := backup.New(c, server, backup.Options{}).UnmanagedDumps(v.DatabaseName)
	if err != nil {
		return err
	}
	return cli.Table[snapshot.Copy]{Singular: "backup", Plural: "backups", Empty: "no snapshot contains database " + v.DatabaseName, Columns: []cli.Column[snapshot.Copy]{
		{Name: "time", Value: func(b snapshot.Copy) any { return cli.Date(b.Time) }},
		{Name: "size", Value: func(b snapshot.Copy) any { return cli.Bytes(b.Size) }},
		{Name: "snapshot", Value: func(b snapshot.Copy) any { return b.ID[:min(len(b.ID), 8)] }},
		{Name: "repository", Value: func(snapshot.Copy) any { return location }, Truncate: true},
		{Name: "kept", Value: func(b snapshot.Copy) any { return b.Names() }, OmitIfEmpty: true},
	}}.Write(c, v.Output, copies)
}

func (v *listVerb) listAll(c *cli.Context, server *local.Server) error {
	if v.Path+v.User != "" {
		return fault.Hint(fault.New(fault.Usage, "--path and --user require a site"), "iwx-backup list DOMAIN --path PATH")
	}
	list, err := backup.New(c, server, backup.Options{}).Snapshots()
	if err != nil {
		return err
	}
	columns := []cli.Column[snapshot.Snapshot]{
		{Name: "time", Value: func(s snapshot.Snapshot) any { return cli.Date(s.Time) }},
		{Name: "snapshot", Value: func(s snapshot.Snapshot) any { return s.ID[:min(len(s.ID), 8)] }},
		{Name: "partial", Value: func(s snapshot.Snapshot) any { return s.Partial() }},
		{Name: "lacks", Value: func(s snapshot.Snapshot) any { return strings.Join(s.Lacks().List(), "; ") }, OmitIfEmpty: true, Truncate: true},
		{Name: "kept", Value: func(s snapshot.Snapshot) any { return s.Names() }, OmitIfEmpty: true},
		{Name: "skipped", Value: func(s snapshot.Snapshot) any { return s.Skipped() }, OmitIfEmpty: true, Truncate: true},
	}
	table := cli.Table[snapshot.Snapshot]{Singular: "backup", Plural: "backups", Empty: "no snapshots yet: iwx-backup create", Columns: columns}
	return table.Write(c, v.Output, list)
}

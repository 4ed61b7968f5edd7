package sitetool

import (
	"path/filepath"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/recovery"
	"iwx/lib/snapshot"
)

type backupsVerb struct {
	cli.Output
	Path   string `placeholder:"PATH" help:"Of this file or directory, below the directory of the site."`
	Domain string `arg:"" complete:"site" help:"The site."`
}

// Run lists the snapshots that have files of the site.
func (v *backupsVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := findFormer(c, server, v.Domain)
	if err != nil {
		return err
	}
	path, err := recovery.PathIn(server, &row.Site, v.Path)
	if err != nil {
		return err
	}
	repository, err := snapshot.Open(c, server)
	if err != nil {
		return err
	}
	defer c.AnnounceIfSlow("read " + repository.Location)()
	snapshots, err := repository.Snapshots(c, c.Now())
	if err != nil {
		return err
	}
	copies, err := repository.Copies(c, filepath.Join(row.Dir, path), snapshots...)
	if err != nil {
		return err
	}
	return cli.Table[snapshot.Copy]{Singular: "backup", Plural: "backups", Empty: "no snapshot has " + filepath.Join(row.Dir, path), Columns: []cli.Column[snapshot.Copy]{
		{Name: "time", Value: func(b snapshot.Copy) any { return cli.Date(b.Time) }},
		{Name: "files", Value: func(b snapshot.Copy) any { return b.Files }},
		{Name: "size", Value: func(b snapshot.Copy) any { return cli.Bytes(b.Size) }},
		{Name: "snapshot", Value: func(b snapshot.Copy) any { return b.ID[:min(len(b.ID), 8)] }, OmitIfNarrow: true}, // as restic(1) shows it
		{Name: "repository", Value: func(snapshot.Copy) any { return repository.Location }, Truncate: true},
	}}.Write(c, v.Output, copies)
}

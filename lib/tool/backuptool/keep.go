package backuptool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/backup"
)

type keepVerb struct {
	At   string `placeholder:"TIME" help:"Keep the snapshot with this ID, or the latest one at this time (default: the newest)."`
	Name string `arg:"" help:"Name for the snapshot, such as before-upgrade."`
}

// Run names a snapshot.
func (v *keepVerb) Run(c *cli.Context, server *local.Server) error {
	return backup.New(c, server, backup.Options{}).Keep(v.Name, v.At)
}

type releaseVerb struct {
	Name string `arg:"" help:"Name of the snapshot."`
}

// Run takes a name from its snapshot.
func (v *releaseVerb) Run(c *cli.Context, server *local.Server) error {
	return backup.New(c, server, backup.Options{}).Release(v.Name)
}

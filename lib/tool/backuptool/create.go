package backuptool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/backup"
)

type createVerb struct {
	IfConfigured bool   `help:"Without a repository, dump the databases and succeed, as the hourly timer does."`
	Keep         string `placeholder:"NAME" help:"Name the snapshot, and keep it until it is released."`
}

// Run takes a snapshot.
func (v *createVerb) Run(c *cli.Context, server *local.Server) error {
	return backup.Snapshot(c, server, v.IfConfigured, v.Keep)
}

type verifyVerb struct {
	Daily bool `help:"Verify only today's portion of the data, as the nightly timer does; 28 runs cover everything."`
}

// Run verifies the snapshots.
func (v *verifyVerb) Run(c *cli.Context, server *local.Server) error {
	return backup.Verify(c, server, v.Daily)
}

package backuptool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/recovery"
)

// Create is iwx-backup create.
type Create struct{}

// Run stores a snapshot. Where there is nothing to do, it is no error: systemd runs it every hour.
func (*Create) Run(c *cli.Context, server *local.Server) error {
	return recovery.Snapshot(c, server)
}

// Verify is iwx-backup verify.
type Verify struct {
	Daily bool `help:"Verify only today's portion of the data, as the nightly timer does; 28 runs cover everything."`
}

// Run verifies the snapshots.
func (v *Verify) Run(c *cli.Context, server *local.Server) error {
	return recovery.Verify(c, server, v.Daily)
}

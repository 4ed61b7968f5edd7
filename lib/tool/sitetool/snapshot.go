package sitetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/recovery"
)

type snapshotVerb struct{}

// Run stores a snapshot. Where there is nothing to do, it is no error: systemd runs it every hour.
func (*snapshotVerb) Run(c *cli.Context, server *local.Server) error {
	return recovery.Snapshot(c, server)
}

type verifyVerb struct {
	Daily bool `help:"Verify only today's portion of the data, as the nightly timer does; 28 runs cover everything."`
}

// Run verifies the snapshots.
func (v *verifyVerb) Run(c *cli.Context, server *local.Server) error {
	return recovery.Verify(c, server, v.Daily)
}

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

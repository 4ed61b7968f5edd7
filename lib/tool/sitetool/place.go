package sitetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
)

// placeVerb is the command with which the manager's daemon records what package walmode has decided.
type placeVerb struct {
	UID         uint32 `arg:"" help:"The user's UID."`
	ManagerOnly bool   `help:"Run the sites only on the manager."`
}

// Run changes all sites of the user.
func (v *placeVerb) Run(c *cli.Context, server *local.Server) error {
	editor, err := sites.Lock(c, server)
	if err != nil {
		return err
	}
	return editor.SetManagerOnly(c, v.UID, v.ManagerOnly)
}

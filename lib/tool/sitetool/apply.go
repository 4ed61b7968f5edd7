package sitetool

import (
	"io"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// applyVerb is the command that nodes run for all other verbs. It reads the order from standard
// input.
type applyVerb struct{}

// Run gives this node the sites of the order.
func (*applyVerb) Run(c *cli.Context) error {
	if c.Getenv("IWX_OP_ID") == "" {
		return fault.Hint(fault.New(fault.Usage, "apply is an internal command that runs on nodes: IWX_OP_ID is not set"), "to create a site, run on the manager: iwx-site add DOMAIN")
	}
	op, err := queue.ParseOpID(c.Getenv("IWX_OP_ID"))
	if err != nil {
		return err
	}
	text, err := io.ReadAll(io.LimitReader(c.Stdin, queue.MaxBody+1))
	if err != nil {
		return err
	}
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	return sites.Apply(c, server, op, text)
}

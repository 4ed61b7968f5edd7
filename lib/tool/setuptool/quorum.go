package setuptool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
)

type quorumVerb struct {
	New     ip            `arg:"" complete:"address" help:"New quorum IP."`
	Port    uint16        `placeholder:"PORT" min:"1" help:"API port (default: the current one)."`
	DropOld bool          `help:"On the manager: stop using the old address now, even if some nodes do not know the new one."`
	Timeout time.Duration `name:"wait-timeout" placeholder:"TIME" default:"5m" help:"On the manager: how long to wait for the nodes; the move continues in the background."`
}

// Run moves the cluster to another address of its manager.
func (v *quorumVerb) Run(c *cli.Context) error {
	here, err := setup.OpenSetUp(c, local.At(c))
	if err != nil {
		return err
	}
	return here.MoveQuorumIP(setup.Move{To: v.New.Unmap(), Port: v.Port, DropOld: v.DropOld, Timeout: v.Timeout})
}

package queuetool

import (
	"cmp"
	"maps"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/sys/lists"
)

type retryVerb struct {
	Node []string `arg:"" optional:"" complete:"halted-node" help:"Node names or patterns (default: the only halted node)."`
	All  bool     `help:"Retry on all halted nodes."`
	cli.Except
	waitFlags
}

// Run orders halted nodes to try again at once, or as soon as they are back.
func (v *retryVerb) Run(c *cli.Context, server *local.Server) error {
	halted, err := entries.Retry(c, server, cluster.Selection{Include: v.Node, Exclude: v.Exclude}, v.All)
	if err != nil {
		return err
	}
	err = v.flags().WaitHalted(c, server, halted)
	byEntry := lists.Group(halted, func(n cluster.Node) uint64 { return n.Status.Blocked.Seq })
	for _, seq := range slices.Sorted(maps.Keys(byEntry)) {
		if v.Text && c.Err() == nil {
			err = cmp.Or(err, printOutput(c, server, seq, byEntry[seq], len(byEntry) > 1))
		}
	}
	return err
}

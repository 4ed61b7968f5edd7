package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/sys/fault"
)

// pauseArgs has the flags of pause and resume.
type pauseArgs struct {
	All bool `help:"Apply to all nodes."`
	cli.Except
}

type pauseVerb struct {
	Node []string `arg:"" optional:"" complete:"unpaused-node" help:"Node names or patterns."`
	pauseArgs
}

// Run pauses queues. A running command goes on.
func (v *pauseVerb) Run(c *cli.Context) error { return v.setPaused(c, v.Node, true) }

type resumeVerb struct {
	Node []string `arg:"" optional:"" complete:"paused-node" help:"Node names or patterns."`
	pauseArgs
}

// Run lets paused queues go on.
func (v *resumeVerb) Run(c *cli.Context) error { return v.setPaused(c, v.Node, false) }

// setPaused pauses the nodes, or resumes them.
func (v *pauseArgs) setPaused(c *cli.Context, nodes []string, paused bool) error {
	if v.All == (len(nodes) > 0) {
		return fault.New(fault.Usage, "specify the nodes, or use --all")
	}
	server, err := local.OpenManager(c, readOnly)
	if err != nil {
		return err
	}
	return entries.SetPaused(c, server, cluster.Selection{Include: nodes, Exclude: v.Exclude}, paused)
}

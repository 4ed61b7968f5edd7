package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/sys/fault"
)

// pauseArgs has the arguments of pause and resume.
type pauseArgs struct {
	Node []string `arg:"" optional:"" complete:"node" help:"Node names or patterns."`
	All  bool     `help:"Apply to all nodes."`
	cli.Except
}

type pauseVerb struct{ pauseArgs }

// Run pauses queues. A running command goes on.
func (v *pauseVerb) Run(c *cli.Context) error { return v.setPaused(c, true) }

type resumeVerb struct{ pauseArgs }

// Run lets paused queues go on.
func (v *resumeVerb) Run(c *cli.Context) error { return v.setPaused(c, false) }

// setPaused pauses the nodes, or resumes them.
func (v *pauseArgs) setPaused(c *cli.Context, paused bool) error {
	if v.All == (len(v.Node) > 0) {
		return fault.New(fault.Usage, "specify the nodes, or use --all")
	}
	server, err := local.OpenManager(c, readOnly)
	if err != nil {
		return err
	}
	return entries.SetPaused(c, server, cluster.Selection{Include: v.Node, Exclude: v.Exclude}, paused)
}

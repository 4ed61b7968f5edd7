package queuetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/tool/view"
)

type waitVerb struct {
	Entry   string        `arg:"" optional:"" complete:"entry" help:"Entry to wait for (default: everything queued so far)."`
	Timeout time.Duration `placeholder:"TIME" help:"Maximum time to wait; the nodes continue regardless."`
}

// Run blocks until every node has done the entry. It fails at once when a node
// halts at it, or at one before it.
func (v *waitVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "only the manager can wait for other nodes")
	if err != nil {
		return err
	}
	server.WarnIfDown(idle)
	w := await.Flags{Asked: true, Timeout: v.Timeout}
	if v.Entry == "" {
		last, err := server.Store.LastEntry(c)
		if err != nil {
			return err
		}
		return w.Wait(c, server, last, queue.Targets{Scope: queue.ScopeBaseline})
	}
	name, err := parseEntry(v.Entry)
	if err != nil {
		return err
	}
	if name.held != 0 {
		return fault.Hint(fault.New(fault.Failed, "%s is held: it is not queued for any node yet", v.Entry), "iwx-queue release %s", v.Entry)
	}
	r, targets, err := findRecord(c, server, name)
	if err != nil {
		return err
	}
	return w.Wait(c, server, r.Seq, targets)
}

type statusVerb struct{ cli.Output }

// Run prints the status of the nodes. The exit code is 3 if a node, or the daemon of this server,
// needs attention.
func (v *statusVerb) Run(c *cli.Context, server anyServer) error {
	rows, err := nodestatus.Collect(c, server.Server)
	if err != nil {
		return err
	}
	return view.Nodes(c, server.Server, v.Output, rows)
}

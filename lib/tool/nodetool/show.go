package nodetool

import (
	"fmt"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/balancer/client"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/view"
)

type showVerb struct {
	cli.Output
	Name string `arg:"" complete:"node" help:"Node name or ID."`
}

// Run shows one node, which may be a former one.
func (v *showVerb) Run(c *cli.Context, server *local.Server) error {
	nodes, head, err := loadNodes(c, server)
	if err != nil {
		return err
	}
	node, err := nodeNamed(nodes, v.Name)
	switch {
	case err != nil && !server.IsManager():
		return onlyItself(server, v.Name)
	case err != nil:
		return err
	}
	r, err := newRecord(c, server, head, node)
	if err != nil {
		return err
	}
	r.conditions = append(r.conditions, client.SelfTestsOf(client.SelfTests(c, server), r.Node.Name)...)

	// Begin with the state of its queue in a sentence, and a line for each other condition that
	// needs attention.
	n, queue := &r.Node, r.conditions[0]
	text := fmt.Sprintf("node %s is %s", n.Name, queue.State)
	switch {
	case queue.State == cluster.StateUnreachable:
		text += ": " + describeSilence(c, n)
	case n.Membership == cluster.Leaving:
		text = describeLeaving(c, n)
	case n.Baseline != nil && queue.Severity == condition.OK:
		text += fmt.Sprintf(": baseline %d of %d", n.Baseline.Done, n.Baseline.Total)
	default:
		if queue.Item != "" {
			text += " at " + queue.Item
		}
		if queue.Detail != "" {
			text += ": " + queue.Detail
		}
	}
	if !server.IsManager() {
		text += fmt.Sprintf("; its manager is at %s", server.Identity.Manager.Addr())
	}
	level := human.Plain
	if queue.Severity != condition.OK {
		level = queue.Mark().Level
	}
	summary := append([]human.Mark{{Text: text, Level: level}}, condition.Problems(r.conditions[1:], c.Now())...)
	if !n.Membership.InCluster() {
		summary = []human.Mark{{Text: describeFormer(c, n)}}
	}
	if err := recordTable(true).Show(c, v.Output, *r, summary...); err != nil {
		return err
	}
	_ = c.FinishStatus(v.Output, r.conditions) // no exit code 3: the node is shown
	return nil
}

type statusVerb struct {
	cli.Output
	Names []string `arg:"" name:"name" optional:"" complete:"node" help:"Show only these nodes."`
	cli.Except
}

// Run prints the status of the nodes. The exit code is 3 if a node, or the daemon of this server,
// needs attention.
func (v *statusVerb) Run(c *cli.Context, server *local.Server) error {
	rows, err := nodestatus.Collect(c, server)
	if err != nil {
		return err
	}
	selection := cluster.Selection{Include: v.Names, Exclude: v.Exclude}
	names, err := selection.Expand(lists.Map(rows, func(r nodestatus.Row) string { return r.Name }), "node")
	if err != nil {
		return err
	}
	for _, name := range names {
		known := slices.ContainsFunc(rows, func(r nodestatus.Row) bool { return r.Name == name })
		switch {
		case !known && !server.IsManager():
			return onlyItself(server, name)
		case !known:
			return fault.Hint(fault.New(fault.Failed, "no such node %q", name), "iwx-node list")
		}
	}
	rows = slices.DeleteFunc(rows, func(r nodestatus.Row) bool { return !slices.Contains(names, r.Name) })
	tests := client.SelfTests(c, server)
	for i := range rows {
		rows[i].Conditions = append(rows[i].Conditions, client.SelfTestsOf(tests, rows[i].Name)...)
	}
	if v.Human() && server.IsManager() && selection.IsZero() {
		mail, err := mailops.Conditions(c, server)
		if err != nil {
			return err
		}
		for _, condition := range condition.NeedingAttention(mail) {
			c.Warnf("%s", condition.Describe(c.Now()))
			c.Hint(condition.Hint)
		}
	}
	if err := view.Nodes(c, server, v.Output, rows); err != nil || !server.IsManager() || !selection.IsZero() {
		return err
	}
	// The manager has no row, but it serves the sites as the nodes do.
	own, _ := server.Conditions() // iwx-cluster-setup status reports the error.
	if at := slices.IndexFunc(own, condition.SilentWebServer.Matches); at >= 0 {
		c.Warnf("on the manager, %s", own[at].Detail)
		c.Hint("iwx-cluster-setup status")
		return cli.Exit(fault.Unhealthy)
	}
	return nil
}

package nodetool

import (
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/node/usage"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/tool/view"
)

// loadRow is a server in the output of list --load.
type loadRow struct {
	name  string
	usage *usage.Usage // nil if the server has not answered
}

// listLoad asks all servers how busy they are. It still lists one that does not answer, and then exits with 3.
func listLoad(c *cli.Context, server *local.Server, nodes []cluster.Node, output cli.Output) error {
	const atOnce = 32
	nodes = lists.Filter(nodes, func(n cluster.Node) bool { return n.Membership.InCluster() })
	rows := make([]loadRow, len(nodes))
	failures := panics.Each(len(nodes), atOnce, func(i int) error {
		rows[i].name = nodes[i].Name
		measured, err := usage.Ask(c, server, &nodes[i])
		if err == nil {
			rows[i].usage = &measured
		}
		return err
	})
	if server.IsManager() {
		rows = append([]loadRow{{server.Identity.Name, new(usage.Measure(server.Root))}}, rows...)
	}
	measured := func(get func(*usage.Usage) any) func(loadRow) any {
		return func(r loadRow) any { return view.UnlessNil(r.usage, get) }
	}
	err := cli.Table[loadRow]{Singular: "server", Plural: "servers", Columns: []cli.Column[loadRow]{
		{Name: "server", Value: func(r loadRow) any { return r.name }},
		{Name: "load", Value: measured(func(u *usage.Usage) any { return u.Load })},
		{Name: "free_memory", Value: measured(func(u *usage.Usage) any { return cli.Bytes(u.FreeMemory) })},
		{Name: "free_disk", Value: measured(func(u *usage.Usage) any { return cli.Bytes(u.FreeDisk) })},
	}}.Write(c, output, rows)
	if err != nil {
		return err
	}
	for i, failure := range failures {
		if failure != nil {
			c.Notef("cannot ask %s: %s", nodes[i].Name, fault.Message(failure))
			err = cli.Exit(fault.Unhealthy)
		}
	}
	return err
}

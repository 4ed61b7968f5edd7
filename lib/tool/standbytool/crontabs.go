package standbytool

import (
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/sys/fault"
)

type fetchCrontabsVerb struct {
	Node string `arg:"" complete:"node" help:"The node that has the crontabs."`
}

// Run moves the crontabs of shared users from a node to the manager.
func (v *fetchCrontabsVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "crontabs can only be fetched on the manager")
	if err != nil {
		return err
	}
	nodes, err := server.Store.Statuses(c)
	if err != nil {
		return err
	}
	for _, node := range nodes {
		if node.Name != v.Node {
			continue
		}
		users, err := crontabs.Fetch(c, server, &node)
		if err != nil {
			return err
		}
		if len(users) == 0 {
			c.Notef("%s has no crontabs of users with a shared home; nothing changed", node.Name)
			return nil
		}
		c.Notef("moved the crontabs of %s from %s to the manager", strings.Join(users, ", "), node.Name)
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "no such node %q", v.Node), "iwx-node list")
}

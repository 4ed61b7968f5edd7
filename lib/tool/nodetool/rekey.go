package nodetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type rekeyVerb struct {
	Name    string        `arg:"" complete:"node" help:"Node name."`
	Wait    bool          `help:"Wait until the node is using its new key."`
	Timeout time.Duration `name:"wait-timeout" placeholder:"TIME" default:"5m" help:"Maximum time to wait; the request stays in effect."`
}

// Run orders the node to make a new key. Repeating it before the node has done so changes nothing.
func (v *rekeyVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "nodes can only be rekeyed on the manager")
	if err != nil {
		return err
	}
	node, err := findNode(c, server, v.Name)
	if err != nil {
		return err
	}
	if !node.Membership.InCluster() {
		return fault.New(fault.Failed, "%s", describeFormer(c, node))
	}
	if node.Certificate.Key == "" {
		return fault.Hint(fault.New(fault.Failed, "the key of node %s is unknown", node.Name), "rejoin it, which replaces its key: iwx-node add %s --rejoin", node.Name)
	}
	if err := server.Store.Rekey(c, node.ID); err != nil {
		return err
	}
	server.Poke()
	if !v.Wait {
		c.Notef("node %s will generate a new key when it next connects; the old key is revoked once the new one is in use", node.Name)
		return nil
	}

	// Wait until the node uses its new key.
	server.WarnIfDown("no node can connect until it is running")
	late, err := server.Wait(c, v.Timeout, func() (done bool, err error) {
		now, err := findNode(c, server, node.ID)
		if err == nil && !now.Membership.InCluster() {
			err = fault.New(fault.Failed, "%s", describeFormer(c, now))
		}
		return err == nil && now.Rekey == "", err
	})
	if late {
		return fault.Hint(fault.New(fault.TimedOut, "timed out after %s: node %s is not using a new key yet; the request stays in effect", human.Duration(v.Timeout), v.Name), "iwx-node show %s", v.Name)
	}
	if err == nil {
		c.Notef("node %s is using a new key, and the old one is revoked", v.Name)
	}
	return err
}

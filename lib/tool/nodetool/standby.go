package nodetool

import (
	"cmp"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// setStandby carries out --standby or --no-standby for the node; with --dry-run it only prints the change.
// Repeating it changes nothing.
func (v *editVerb) setStandby(c *cli.Context, server *local.Server, node *cluster.Node) error {
	present, err := server.Store.Standby(c)
	if err != nil {
		return err
	}
	switch {
	case *v.Standby == (present.Node == node.ID):
		word := "already the standby"
		if !*v.Standby {
			word = "not the standby"
		}
		c.Notef("node %s is %s; nothing changed", node.Name, word)
		return nil
	case !*v.Standby && v.DryRun:
		return c.Printf("node %s: no longer the standby\n", node.Name)
	case !*v.Standby:
		if err := server.Store.EndStandby(c, node.ID); err != nil {
			return err
		}
		server.Poke()
		c.Notef("node %s is no longer the standby; if the manager is lost, no server has a copy of the shared files", node.Name)
		c.Notef("its mirror remains in %s; earlier backups are still encrypted to its key, which the node will delete", server.Config.Standby.Directory)
		return nil
	}
	if err := feature.CheckStandby(c, server, node.ID); err != nil {
		return err
	}
	if v.DryRun {
		return c.Printf("node %s: becomes the standby; it copies the shares to %s, and backups are also encrypted to its key\n", node.Name, server.Config.Standby.Directory)
	}
	seq, err := feature.QueueForStandby(c, server, node.ID) // first, since a second run would skip it
	if err != nil {
		return err
	} else if seq != 0 {
		c.Notef("queued as %d: %s installs the packages that a manager needs", seq, node.Name)
		_ = await.Flags{}.Wait(c, server, seq, queue.Nodes(node.ID)) // This only says if the node is held up.
	}
	if err := server.Store.SetStandby(c, node.ID); err != nil {
		return err
	}
	server.Poke()
	c.Notef("node %s is becoming the standby: it copies the shares to %s and can decrypt all future backups", node.Name, server.Config.Standby.Directory)
	c.Notef("hint: to follow the first copy: iwx-node edit %s --standby --wait; if the manager is ever lost, run on %[1]s: iwx-standby promote", node.Name)
	server.WarnIfDown("the change will take effect once it is running")
	return nil
}

// awaitStandby waits until the standby could take over, and shows how far it is.
func (v *editVerb) awaitStandby(c *cli.Context, server *local.Server, name string) error {
	done := c.AnnounceIfSlow("prepare the standby " + name)
	waits, lacks, err := feature.AwaitStandby(c, server, name, cmp.Or(v.Timeout, local.Forever))
	done()
	if err != nil {
		return err
	}
	if waits != "" {
		return fault.Hint(fault.New(fault.TimedOut, "timed out after %s: the standby %s is not ready yet (%s); it continues in the background", human.Duration(v.Timeout), name, waits), "iwx-node show %s", name)
	}
	for _, lack := range lacks {
		c.Warnf("%s: %s; on %s: %s", lack.Name, lack.Detail, name, lack.Hint)
	}
	c.Notef("the standby %s has a complete copy, and is ready to take over", name)
	return nil
}

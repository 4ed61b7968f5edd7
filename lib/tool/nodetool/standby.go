package nodetool

import (
	"bytes"
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/feature"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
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
		c.Notef("node %s is no longer the standby; if the manager is lost, no server has a copy of the site files", node.Name)
		c.Notef("its mirror remains in %s; earlier backups are still encrypted to its key, which the node will delete", server.Config.Standby.Directory)
		return nil
	}
	if err := mayHaveStandby(c, server, node.ID); err != nil {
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

// awaitMirror waits until the standby has a complete copy of the files, and shows how far it is.
func (v *editVerb) awaitMirror(c *cli.Context, server *local.Server, name string) error {
	done := c.AnnounceIfSlow("copy the files to " + name)
	late, err := server.Wait(c, cmp.Or(v.Timeout, local.Forever), func() (bool, error) {
		nodes, err := server.Store.Statuses(c)
		i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == name })
		if i < 0 {
			return false, cmp.Or(err, fault.New(fault.Failed, "node %s has left the cluster", name))
		}
		switch n, m := &nodes[i], nodes[i].Status.Mirror; {
		case m != nil && m.LastFullCopy != 0:
			return true, nil
		case n.Halted() || n.QueueState() == cluster.StateUnreachable:
			return false, fault.Hint(fault.New(fault.Unhealthy, "node %s is %s", name, n.QueueState()), "iwx-node show %s", name)
		case n.Status.Running != 0:
			wait.Report(c, "running entry %d", n.Status.Running)
		case m != nil && m.Error != "":
			wait.Report(c, "retrying: %s", m.Error)
		case m != nil:
			wait.Report(c, "%s so far", human.Size(m.Received))
		}
		return false, nil
	})
	done()
	switch {
	case late:
		return fault.Hint(fault.New(fault.TimedOut, "timed out after %s: the first copy on %s has not finished; it continues in the background", human.Duration(v.Timeout), name), "iwx-node show %s", name)
	case err == nil:
		c.Notef("the standby %s has a complete copy of the files", name)
	}
	return err
}

// mayHaveStandby returns an error if the node with that id cannot become the standby; id is "" for a new
// node. It fails if another node is the standby, if the mirror would overlap a share, or if the quorum IP
// could not move away from this server.
func mayHaveStandby(c *cli.Context, server *local.Server, id string) error {
	present, err := server.Store.Standby(c)
	if err != nil {
		return err
	}
	if present.Node != "" && present.Node != id {
		names, err := server.NodeNames(c)
		if err != nil {
			return err
		}
		return fault.Hint(fault.New(fault.Failed, "node %s is already the standby, and a cluster can only have one", names[present.Node]), "iwx-node edit %s --no-standby", names[present.Node])
	}
	for _, share := range append(server.Config.Storage.Paths(), mailserver.Mailboxes) {
		if dir := server.Config.Standby.Directory; host.Within(dir, share) || host.Within(share, dir) {
			return fault.Hint(fault.New(fault.Failed, "standby.directory (%s) overlaps with %s, so the mirror would contain itself", dir, share),
				"set standby.directory in %s", server.Paths.Config)
		}
	}
	if server.Sandboxed() {
		return nil
	}
	here, err := host.Addresses()
	if err != nil {
		return err
	}
	for _, addr := range server.Identity.ManagerAddresses() {
		if err := checkSecondAddress(here, server.Identity.Address, addr.Addr()); err != nil {
			return err
		}
		if err := checkUnconfigured("/", addr.Addr()); err != nil {
			return err
		}
	}
	return nil
}

// checkSecondAddress fails unless the manager has a cluster address, own, that stays when the quorum IP moves.
func checkSecondAddress(here []host.Address, own, quorum netip.Addr) error {
	link, _ := host.Facts{Addresses: here}.Find(quorum)
	stays := func(a host.Address) bool {
		return a.Addr() != quorum && (a.Prefix.Contains(quorum) || a.Addr() == own && a.Interface == link.Interface && link.Prefix.IsSingleIP())
	}
	if own != quorum && slices.ContainsFunc(here, stays) {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "the quorum IP %s is this server's only address in %s on %s, so it cannot move to a standby", quorum, link.Prefix.Masked(), link.Interface),
		"choose an unused address in the private network: iwx-cluster-setup quorum-ip IP")
}

// networkFiles has the patterns of the files in which systems configure addresses.
func networkFiles() []string {
	return []string{
		"etc/network/interfaces", "etc/network/interfaces.d/*", "etc/netplan/*.yaml", "etc/systemd/network/*.network", "etc/systemd/network/*.network.d/*.conf",
		"etc/NetworkManager/system-connections/*", "etc/sysconfig/network-scripts/ifcfg-*", "etc/rc.local",
	}
}

// checkUnconfigured fails if a network configuration file of the system has the quorum IP addr. A manager
// that the standby has replaced would take that address back at boot. sys is "/" except in tests.
func checkUnconfigured(sys string, addr netip.Addr) error {
	var lines []string
	for _, pattern := range networkFiles() {
		files, _ := filepath.Glob(filepath.Join(sys, pattern)) // the patterns are valid
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				continue // a directory
			}
			number := 0
			for line := range bytes.Lines(text) {
				number++
				plain, _, _ := strings.Cut(string(line), "#")
				if names(plain, addr) {
					lines = append(lines, fmt.Sprintf("remove it from %s, line %d: %s", file, number, strings.TrimSpace(plain)))
				}
			}
		}
	}
	if lines == nil {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "the quorum IP %s is in this system's network configuration, which would bring it back at boot after a failover", addr),
		"%s\ndo not run ifdown: leave the address on the interface, where iwx will manage it; then run this again", strings.Join(lines, "\n"))
}

// names reports whether a line has the address as a word.
func names(line string, addr netip.Addr) bool {
	for _, word := range strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t\r\n\"'=,;/[]()", r) }) {
		if found, err := netip.ParseAddr(word); err == nil && found == addr {
			return true
		}
	}
	return false
}

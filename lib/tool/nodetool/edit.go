package nodetool

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type editVerb struct {
	Name    string        `arg:"" complete:"node" help:"Node name."`
	Address string        `placeholder:"IP" help:"The node's new address."`
	Standby *bool         `negatable:"" help:"Make the node the standby, which can replace the manager."`
	DryRun  bool          `help:"Only show what would change."`
	Wait    bool          `help:"Wait until the node has moved, or the standby is ready to take over."`
	Timeout time.Duration `name:"wait-timeout" placeholder:"TIME" help:"Maximum time to wait; the work continues in the background. Implies --wait."`
}

// Run changes the address of a node, whether it is the standby, or both. It checks all flags before it
// saves a change. The daemons apply the saved change, even if they are killed meanwhile. Repeating it
// changes nothing.
func (v *editVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "nodes can only be edited on the manager")
	if err != nil {
		return err
	}
	if v.Address == "" && v.Standby == nil {
		return fault.Hint(fault.New(fault.Usage, "missing required flag: --address=IP or --standby"), "iwx-node edit %s --help", v.Name)
	}
	node, err := findNode(c, server, v.Name)
	if err != nil {
		return err
	}
	switch node.Membership {
	case cluster.Member:
	case cluster.Leaving:
		return fault.New(fault.Failed, "%s", describeLeaving(c, node))
	default:
		return fault.New(fault.Failed, "%s", describeFormer(c, node))
	}
	if v.Address == "" {
		if err := v.setStandby(c, server, node); err != nil || !*v.Standby || v.DryRun || !v.Wait && v.Timeout == 0 {
			return err
		}
		return v.awaitStandby(c, server, node.Name)
	}

	// Check the address before the standby is saved, so that a refused flag leaves no half change.
	to, err := v.newAddress(c, server, node)
	if err != nil {
		return err
	}
	if v.Standby != nil {
		if err := v.setStandby(c, server, node); err != nil {
			return err
		}
	}

	// Save the address, or print the consequences.
	former := node.FormerAddress(to)
	switch {
	case node.Address == to:
		c.Notef("node %s already has the address %s; nothing changed", node.Name, to)
	case v.DryRun:
		return describeMove(c, server, node, to, former)
	default:
		if err := server.Store.SetAddress(c, node.ID, to, former); err != nil {
			return err
		}
		server.PokeBalance()
		c.Notef("the address of node %s is now %s; it was %s", node.Name, to, node.Address)
		if node.SourceAddr.IsValid() && node.SourceAddr != to {
			c.Notef("hint: node %s is connecting from %s; the move completes when it connects from %s: iwx-node edit %s --address %s --wait",
				node.Name, node.SourceAddr, to, node.Name, to)
		}
		server.WarnIfDown("the change will take effect once it is running")
	}
	if v.DryRun || !v.Wait && v.Timeout == 0 {
		return nil
	}

	// Wait until the node has moved.
	if !server.QueueDaemon().Runs() {
		return fault.Hint(fault.New(fault.Busy, "node %s cannot move: iwx-queued is not running here", node.Name), "%s", server.QueueDaemon().Hint())
	}
	var waits string
	late, err := server.Wait(c, cmp.Or(v.Timeout, local.Forever), func() (moved bool, err error) {
		before := waits
		waits, err = moveWaitsFor(c, server, node.ID, to)
		if err == nil && waits != "" && waits != before {
			c.Notef("node %s is moving: %s", node.Name, waits)
		}
		return waits == "", err
	})
	again := fmt.Sprintf("iwx-node edit %s --address %s --wait", node.Name, to)
	switch {
	case late:
		return fault.Hint(fault.New(fault.TimedOut, "timed out after %s: node %s has not moved yet: %s; it continues in the background", human.Duration(v.Timeout), node.Name, waits),
			"to keep waiting: %s", again)
	case err == nil:
		c.Notef("node %s has moved to %s", node.Name, to)
		if v.Standby != nil && *v.Standby {
			return v.awaitStandby(c, server, node.Name)
		}
	case c.Err() != nil:
		c.Notef("node %s is still moving; to keep waiting: %s", node.Name, again)
	}
	return err
}

// parseAddress parses the address of a node. It refuses an address from which no node could connect to
// this manager, and the addresses of the manager itself.
func parseAddress(manager *cluster.Identity, text string) (netip.Addr, error) {
	to, err := netip.ParseAddr(text)
	if err != nil {
		return to, fault.Hint(fault.New(fault.Usage, "address %q is not an IP address", text), "for example 192.0.2.12")
	}
	to = to.Unmap()
	wrong := ""
	switch {
	case to.Zone() != "", to.IsUnspecified(), to.IsMulticast(), to.IsLinkLocalUnicast(), to == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		wrong = "cannot be reached by other servers"
	case to.IsLoopback() && !manager.Manager.Addr().IsLoopback():
		wrong = "is a loopback address"
	case to.Is4() != manager.Manager.Addr().Is4():
		wrong = "is not in the same address family as the quorum IP, " + manager.Manager.Addr().String()
	case to == manager.Address:
		wrong = "belongs to the manager"
	case slices.ContainsFunc(manager.ManagerAddresses(), func(at netip.AddrPort) bool { return at.Addr() == to }):
		wrong = "is the quorum IP, at which the nodes reach the manager"
	}
	if wrong != "" {
		return to, fault.Hint(fault.New(fault.Usage, "address %s %s", to, wrong), "list the addresses on the node: ip address")
	}
	return to, nil
}

// newAddress parses --address. It refuses a virtual IP of the cluster, and the present or former address
// of another node.
func (v *editVerb) newAddress(c *cli.Context, server *local.Server, node *cluster.Node) (netip.Addr, error) {
	to, err := parseAddress(server.Identity, v.Address)
	if err != nil {
		return to, err
	}
	setup, err := server.Store.Balancing(c)
	if err != nil {
		return to, err
	}
	if setup.HasVIP(to) {
		return to, fault.New(fault.Usage, "address %s is a virtual IP of the cluster", to)
	}
	members, err := server.Store.Members(c)
	for i := range members {
		switch n := &members[i]; {
		case n.ID == node.ID:
		case n.Address == to:
			return to, fault.New(fault.Usage, "address %s belongs to node %s", to, n.Name)
		case n.FormerAddr == to:
			return to, fault.Hint(fault.New(fault.Usage, "address %s is the old address of node %s, which has not finished moving", to, n.Name),
				"wait for it: iwx-node edit %s --address %s --wait", n.Name, n.Address)
		}
	}
	return to, err
}

// describeMove prints the lines for --dry-run: the profile items and balanced services that change if the
// node gets the address to. former is the old address that keeps access to the shares during the move, if
// it is valid.
func describeMove(c *cli.Context, server *local.Server, node *cluster.Node, to, former netip.Addr) error {
	// Compute the desired state with the old and the new address, to compare the profiles.
	before, err := desired.Load(c, server)
	if err != nil {
		return err
	}
	members := slices.Clone(before.Members)
	for i := range members {
		if members[i].ID == node.ID {
			members[i].Address, members[i].FormerAddr = to, former
		}
	}
	after, err := desired.LoadFor(c, server, members)
	if err != nil {
		return err
	}
	oldProfiles, err := documents(before, node.ID)
	if err != nil {
		return err
	}
	newProfiles, err := documents(after, node.ID)
	if err != nil {
		return err
	}
	c.Printf("node %s: address %s instead of %s\n", node.Name, to, node.Address)
	for i, where := range []string{"the manager", node.Name} {
		for _, item := range newProfiles[i].Items {
			same := func(other converge.Item) bool {
				return other.String() == item.String() && string(other.Spec) == string(item.Spec)
			}
			switch {
			case slices.ContainsFunc(oldProfiles[i].Items, same):
			case item.Kind == storage.KindExport && former.IsValid():
				c.Printf("on %s: %s to %s, and to %s until %s has moved\n", where, item.String(), to, former, node.Name)
			default:
				c.Printf("on %s: %s\n", where, item.String())
			}
		}
	}
	for i := range after.Balancing.Policies {
		if p := &after.Balancing.Policies[i]; p.HasMember(node.ID) {
			c.Printf("balance %s on %s to %s\n", p.Name(), p.VIP, to)
		}
	}
	return nil
}

// documents returns the profiles of the manager and of a node.
func documents(known *desired.Cluster, id string) (list [2]converge.Document, err error) {
	if list[0], err = known.Manager(); err != nil {
		return list, err
	}
	nodes, err := known.Documents()
	list[1] = nodes[id]
	return list, err
}

// moveWaitsFor returns the first reason why the move of a node to the address to is not complete, or ""
// once it is. It fails if the node has left or got another address meanwhile.
func moveWaitsFor(c *cli.Context, server *local.Server, id string, to netip.Addr) (string, error) {
	n, err := findNode(c, server, id)
	if err != nil {
		return "", err
	}
	if n.Membership != cluster.Member || n.Address != to {
		return "", fault.New(fault.Failed, "node %s was changed in the meantime: its address is now %s and its membership is %s", n.Name, n.Address, n.Membership)
	}
	profile, err := desired.Desired(c, server)
	if err != nil {
		return "", err
	}
	saved, err := server.Store.Profile().Load(c)
	if err != nil {
		return "", err
	}
	list := []cluster.Node{*n}
	if err := nodestatus.SetDesired(c, server, list); err != nil {
		return "", err
	}
	n = &list[0]
	_, hasNew := n.Facts.Find(to) // otherwise its facts are older than the move
	_, hasFormer := n.Facts.Find(n.FormerAddr)
	badMounts := condition.NeedingAttention(nodestatus.Storage(n.Status.Mounts))
	switch status := saved.Latest(); {
	case saved.Desired.Version != profile.Version || !status.Current():
		word := status.State()
		if status.Desired != profile.Version {
			word = converge.StatePending
		}
		return "the manager's profile is " + word, nil
	case n.QueueState() == cluster.StateUnreachable:
		return "it is unreachable", nil
	case !n.SourceAddr.IsValid():
		return "it has not connected yet", nil
	case n.SourceAddr != to:
		return fmt.Sprintf("it is connecting from %s", n.SourceAddr), nil
	case n.Status.Profile != nil && !n.Profile().Current():
		return "its profile is " + n.Profile().State(), nil
	case len(badMounts) > 0:
		return badMounts[0].Describe(c.Now()), nil
	case n.FormerAddr.IsValid() && !(hasNew && hasFormer && !n.FactsAt.IsZero()):
		return fmt.Sprintf("the shares are still exported to %s", n.FormerAddr), nil
	}
	return "", nil
}

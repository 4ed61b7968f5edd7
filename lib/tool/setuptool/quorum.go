package setuptool

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

type quorumVerb struct {
	New     ip            `arg:"" complete:"address" help:"New quorum IP; it must be an address of the manager."`
	Port    uint16        `placeholder:"PORT" min:"1" help:"API port (default: the current one)."`
	DropOld bool          `help:"On the manager: stop using the old address now, even if some nodes do not know the new one."`
	Timeout time.Duration `placeholder:"TIME" default:"5m" help:"On the manager: how long to wait for the nodes; the move continues afterwards."`
}

// Run moves the cluster to another address of its manager. On a node it only changes the address at
// which that node looks for the manager.
func (v *quorumVerb) Run(c *cli.Context) error {
	here, err := setup.OpenSetUp(c)
	if err != nil {
		return err
	}
	if err := here.Lock(); err != nil {
		return err
	}
	to := netip.AddrPortFrom(v.New.Unmap(), v.Port)
	if v.Port == 0 {
		to = netip.AddrPortFrom(to.Addr(), here.Identity.Manager.Port())
	}
	id := here.Identity
	if id.Role == cluster.RoleManager {
		return v.move(here, to)
	}

	// On a node that has lost the manager, save its new address. The manager has to answer there,
	// and accept this node.
	if v.DropOld {
		return fault.New(fault.Usage, "--drop-old only applies to the manager; this server is %s", here.Description())
	}
	if to == id.Manager && !id.Moving() {
		here.Notef("this node already connects to the manager at %s", to)
		return nil
	}
	if err := desired.CheckManager(c, here.Server, to, c.Now); err != nil {
		return err
	}
	if err := here.Store.SetManager(c, to); err != nil {
		return err
	}
	here.Poke()
	here.Notef("this node now connects to the manager at %s", to)
	return nil
}

// move changes the quorum IP of the manager to the address to, unless an earlier run has done so. It waits up
// to --timeout until every node knows the new address.
func (v *quorumVerb) move(here *setup.Host, to netip.AddrPort) error {
	id := here.Identity
	switch {
	case v.DropOld:
		return v.dropOld(here, to)
	case to == id.Manager && !id.Moving():
		here.Notef("the quorum IP is already %s", to)
		return nil
	case to != id.Manager:
		if err := checkNewQuorumIP(here, to); err != nil {
			return err
		}

		// Answer at both addresses. The daemon then sends the new one to the nodes.
		others := slices.DeleteFunc(id.ManagerAddresses(), func(at netip.AddrPort) bool { return at == to })
		if err := here.Store.SetManager(here.Ctx, to, others...); err != nil {
			return err
		}
		id.Manager, id.Others = to, others
		here.Poke()
		here.Notef("the quorum IP is now %s; the manager keeps answering at %s until every node has switched", to, setup.AddressNames(others))

		// Open tokens have the old address.
		tokens, err := here.Store.Tokens(here.Ctx)
		if err != nil {
			return err
		}
		for i := range tokens {
			if t := &tokens[i]; t.State(here.Now()) == cluster.TokenOpen {
				here.Notef("the token for %s contains the old address, and only works until the move ends; for a new one: iwx-node add %s", t.Name, t.Name)
			}
		}
	}

	// Wait until every node knows the new address, and the daemon has ended the move.
	missing := ""
	late, err := here.Wait(here.Ctx, v.Timeout, func() (bool, error) {
		id, err := here.Store.Identity(here.Ctx)
		if err != nil {
			return false, err
		}
		if !id.Moving() {
			here.Notef("all nodes have received the quorum IP %s, and the old one is no longer in use", id.Manager)
			return true, nil
		}
		unmoved, err := here.UnmovedNodes()
		if err == nil && unmoved != missing && unmoved != "" {
			here.Notef("waiting for: %s", unmoved)
			missing = unmoved
		}
		return false, err
	})
	if errors.Is(here.Ctx.Err(), context.Canceled) && err != nil {
		here.Notef("the move continues; to wait again: iwx-cluster-setup quorum-ip %s", v.New)
	}
	if !late {
		return err
	}
	return fault.Hint(fault.New(fault.TimedOut, "after %s the new quorum IP has not reached %s; the move continues, and the manager still answers at %s",
		cli.Duration(v.Timeout), missing, setup.AddressNames(id.Others)),
		"wait again: iwx-cluster-setup quorum-ip %[1]s\nor finish without those nodes: iwx-cluster-setup quorum-ip %[1]s --drop-old", v.New)
}

// dropOld ends a move of the quorum IP without waiting for the nodes: the manager then answers only at the
// address to.
func (v *quorumVerb) dropOld(here *setup.Host, to netip.AddrPort) error {
	id := here.Identity
	switch {
	case to != id.Manager:
		return fault.Hint(fault.New(fault.Failed, "the quorum IP is %s, not %s", id.Manager, to), "move it first: iwx-cluster-setup quorum-ip %s", v.New)
	case !id.Moving():
		here.Notef("the manager already answers only at %s", to)
		return nil
	}
	missing, err := here.UnmovedNodes()
	if err != nil {
		return err
	}
	if err := here.Store.EndMove(here.Ctx, to); err != nil {
		return err
	}
	here.Poke()
	here.Notef("the manager now answers only at %s", to)
	if missing != "" {
		here.Notef("these nodes may not use the new address yet: %s; if needed, run on each: iwx-cluster-setup quorum-ip %s", missing, v.New)
	}
	return nil
}

// checkNewQuorumIP fails if the address cannot be the quorum IP.
func checkNewQuorumIP(here *setup.Host, to netip.AddrPort) error {
	id, addr := here.Identity, to.Addr()
	switch {
	case addr.Is4() != id.Manager.Addr().Is4():
		return fault.New(fault.Usage, "%s is not the same IP version as the current quorum IP, %s", addr, id.Manager.Addr())
	case addr == id.Address:
		return fault.Hint(fault.New(fault.Usage, "%s is this server's own address; the quorum IP must be able to move to another machine if this one fails", addr),
			"add another address first: ip address add IP/24 dev INTERFACE")
	case !local.QueueDaemon(here.Paths).Runs():
		return fault.Hint(fault.New(fault.Busy, "iwx-queued is not running here, so the manager would not answer at %s", addr), "%s", local.QueueDaemon(here.Paths).Hint())
	}
	members, err := here.Store.Members(here.Ctx)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(members, func(n cluster.Node) bool { return n.Address == addr || n.FormerAddr == addr }); i >= 0 {
		return fault.New(fault.Usage, "%s is the address of node %s", addr, members[i].Name)
	}

	// This server has to have the address, and its port has to be free or already the manager's.
	var given []netip.Addr
	if here.Sandboxed() {
		given = []netip.Addr{to.Addr()}
	}
	facts, err := host.Read(here.Root, given...)
	if err != nil {
		return err
	}
	a, found := facts.Find(to.Addr())
	if !found {
		return fault.Hint(fault.New(fault.Usage, "address %s is not assigned to any local interface", to.Addr()),
			"ip -brief address; add it: ip address add %s/24 dev INTERFACE", to.Addr())
	}
	if other, err := host.ProbeAddress(here.Ctx, a.Interface, to.Addr()); err == nil && other != nil && !here.Sandboxed() {
		return fault.Hint(fault.New(fault.Failed, "another host on %s, %s, is already using %s", a.Interface, other, to.Addr()),
			"remove the address from that host, or choose another one")
	}
	if slices.Contains(here.Identity.Others, to) {
		return nil
	}
	l, err := net.Listen("tcp", to.String())
	if err != nil {
		return fault.Hint(fmt.Errorf("port %d of %s: %w", to.Port(), to.Addr(), err), "find the process that uses it: ss -ltnp 'sport = :%d'", to.Port())
	}
	return l.Close()
}

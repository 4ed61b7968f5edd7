package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/desired"
	"iwx/lib/lb/vip"
	"iwx/lib/ops/appliers"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Move is a change of the quorum IP.
type Move struct {
	To      netip.Addr
	Port    uint16 // 0 keeps the current one
	DropOld bool   // end the move without waiting for the nodes
	Timeout time.Duration
}

// MoveQuorumIP moves the cluster to another address of its manager. On a node it only changes the address at
// which that node looks for the manager.
func (here *Host) MoveQuorumIP(m Move) error {
	if err := here.Lock(); err != nil {
		return err
	}
	id := here.Identity
	to := netip.AddrPortFrom(m.To, cmp.Or(m.Port, id.Manager.Port()))
	if here.IsManager() && m.DropOld {
		return here.dropOld(to)
	} else if here.IsManager() {
		return here.move(to, m.Timeout)
	}

	// On a node that has lost the manager, save its new address. The manager has to answer there,
	// and accept this node.
	if m.DropOld {
		return fault.New(fault.Usage, "--drop-old only applies to the manager; this server is %s", here.Description())
	}
	if to == id.Manager && !id.Moving() {
		here.Notef("this node already connects to the manager at %s", to)
		return nil
	}
	if err := appliers.CheckManager(here.Ctx, here.Server, to, here.Now); err != nil {
		return err
	}
	if err := here.Store.SetManager(here.Ctx, to); err != nil {
		return err
	}
	here.Poke()
	here.Notef("this node now connects to the manager at %s", to)
	return nil
}

// move changes the quorum IP of the manager to the address to, unless an earlier run has done so. It waits up
// to timeout until every node knows the new address.
func (here *Host) move(to netip.AddrPort, timeout time.Duration) error {
	id := here.Identity
	switch {
	case to == id.Manager && !id.Moving():
		here.Notef("the quorum IP is already %s", to)
		return nil
	case to != id.Manager:
		if err := here.checkNewQuorumIP(to); err != nil {
			return err
		}

		if done, err := here.changeNetwork(to); done || err != nil {
			return err
		}

		// Answer at both addresses. The daemon then sends the new one to the nodes.
		others := slices.DeleteFunc(id.ManagerAddresses(), func(at netip.AddrPort) bool { return at == to })
		if err := here.Store.SetManager(here.Ctx, to, others...); err != nil {
			return err
		}
		id.Manager, id.Others = to, others
		here.Poke()
		here.Notef("the quorum IP is now %s; the manager keeps answering at %s until every node has switched", to, addressNames(others))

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
	late, err := here.Wait(here.Ctx, timeout, func() (bool, error) {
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
		here.Notef("the move continues; to wait again: iwx-cluster-setup quorum-ip %s", to.Addr())
	}
	if !late {
		return err
	}
	return fault.Hint(fault.New(fault.TimedOut, "after %s the new quorum IP has not reached %s; the move continues, and the manager still answers at %s",
		human.Duration(timeout), missing, addressNames(id.Others)),
		"wait again: iwx-cluster-setup quorum-ip %[1]s\nor finish without those nodes: iwx-cluster-setup quorum-ip %[1]s --drop-old", to.Addr())
}

// dropOld ends a move of the quorum IP without waiting for the nodes: the manager then answers only at the
// address to.
func (here *Host) dropOld(to netip.AddrPort) error {
	id := here.Identity
	switch {
	case to != id.Manager:
		return fault.Hint(fault.New(fault.Failed, "the quorum IP is %s, not %s", id.Manager, to), "move it first: iwx-cluster-setup quorum-ip %s", to.Addr())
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
		here.Notef("these nodes may not use the new address yet: %s; if needed, run on each: iwx-cluster-setup quorum-ip %s", missing, to.Addr())
	}
	return nil
}

// checkNewQuorumIP fails if the address cannot be the quorum IP.
func (here *Host) checkNewQuorumIP(to netip.AddrPort) error {
	id, addr := here.Identity, to.Addr()
	switch {
	case addr.Is4() != id.Manager.Addr().Is4():
		return fault.New(fault.Usage, "%s is not the same IP version as the current quorum IP, %s", addr, id.Manager.Addr())
	case addr == id.Address:
		return fault.Hint(fault.New(fault.Usage, "%s is this server's own address; the quorum IP must be able to move to another machine if this one fails", addr),
			"choose an unused address; unless iwx manages the quorum IP, add it first: ip address add IP/24 dev INTERFACE")
	case !here.QueueDaemon().Runs():
		return fault.Hint(fault.New(fault.Busy, "iwx-queued is not running here, so the manager would not answer at %s", addr), "%s", here.QueueDaemon().Hint())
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
	held, err := here.Store.Standby(here.Ctx)
	if err != nil {
		return err
	}
	if link, _ := vip.Network(facts.Addresses, addr); host.IsPublic(addr) && addr != id.Manager.Addr() && !link.Prefix.Contains(addr) {
		return fault.Hint(fault.New(fault.Usage, "%s is a public address outside this server's segments, so unencrypted data would cross the internet", addr),
			"choose an unused address in the private network; for a floating IP: iwx-lb vip add %s", addr)
	}
	if balancing, err := here.Store.Balancing(here.Ctx); err != nil || balancing.HasVIP(addr) {
		return cmp.Or(err, fault.Hint(fault.New(fault.Usage, "%s is a virtual IP", addr), "choose an unused address in the private network"))
	}
	a, found := facts.Find(to.Addr())
	if !found && (held.Quorum || id.Address == id.Manager.Addr()) { // the profile will add it
		if stray := vip.Stray(here.Ctx, facts.Addresses, addr); stray != "" {
			here.Warnf("%s", stray)
		}
		return vip.Usable(here.Ctx, facts.Addresses, addr, host.ProbeAddress)
	}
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

func addressNames(addresses []netip.AddrPort) string {
	return lists.Join(addresses, " and ", netip.AddrPort.String)
}

// UnmovedNodes returns the names of the nodes that may not know the new address, with the reason.
func (here *Host) UnmovedNodes() (string, error) {
	nodes, err := here.Store.StatusesWithLeaving(here.Ctx)
	if err != nil {
		return "", err
	}
	server := *here.Server
	if server.Config, err = conf.Load(here.Ctx, here.Paths.Config); err != nil {
		return "", err
	}
	known, err := desired.Load(here.Ctx, &server)
	if err != nil {
		return "", err
	}
	names, err := known.NodesWithOldProfile(nodes)
	for i, name := range names {
		n := &nodes[slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == name })]
		if n.QueueState() == cluster.StateUnreachable {
			names[i] += " (unreachable)"
		} else if p := n.Status.Profile; p != nil && p.FirstProblem() != nil && p.FirstProblem().Error != "" {
			names[i] += " (" + p.FirstProblem().Error + ")"
		}
	}
	return strings.Join(names, ", "), err
}

package lbtool

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/balancer/pathtest"
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/preflight"
	"iwx/lib/lb/ipvs"
	"iwx/lib/sys/host"
)

// checkLimit is how long the checks may take, all at once.
const checkLimit = 10 * time.Second

type preflightVerb struct {
	cli.Output
}

// Run reports whether the engine that was chosen can balance here, and changes
// nothing. The exit code is 3 when a check fails.
func (v *preflightVerb) Run(c *cli.Context, b *balancing) error {
	facts, err := host.Read(b.Root)
	if err != nil {
		return err
	}
	var nodes []string
	for _, s := range b.Servers {
		if !s.Manager {
			nodes = append(nodes, s.Name)
		}
	}
	checks := preflight.Run(c, preflight.Balance{
		Host: preflight.Host{
			Paths: b.Paths, Facts: facts, Role: preflight.Manager, QuorumIP: b.Identity.Manager.Addr(), Port: b.Identity.Manager.Port(),
			Sys: "/", Command: preflight.Command, Holder: host.Holder,
		},
		Setup: b.Setup, IPVS: ipvs.Available, Nodes: nodes,
		TestPaths: func(ctx context.Context) ([]preflight.PathResult, error) { return b.testPaths(ctx, facts, c.Now) },
	}.Probes(), checkLimit)
	return preflight.Show(c, v.Output, checks, "services can be balanced here", "services cannot be balanced here")
}

// pathTestLimit is the time that the nodes have to report the packets of a path test.
const pathTestLimit = 7 * time.Second

// testPaths has the manager and the nodes that answer send each other packets, and returns what the
// network lets through.
func (b *balancing) testPaths(ctx context.Context, facts host.Facts, now func() time.Time) ([]preflight.PathResult, error) {
	var vips []netip.Addr
	for _, v := range b.Setup.VIPs {
		vips = append(vips, v.Addr)
	}
	paths, err := pathtest.Paths(facts.Addresses, vips)
	if err != nil {
		return nil, err
	}
	nodes, err := b.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}

	// Give the nodes their orders. They are deleted at the end, and expire where that fails.
	orders, texts := map[string]*cluster.PathTest{}, map[string]string{} // by node id
	var peers []pathtest.Peer
	for i := range nodes {
		n := &nodes[i]
		if !n.SilentSince.IsZero() {
			continue
		}
		pathTest := &cluster.PathTest{Until: now().Add(pathTestLimit), Nonce: pki.NewID(), Paths: paths}
		orders[n.ID], texts[n.ID] = pathTest, pathTest.String()
		peers = append(peers, pathtest.Peer{Addr: n.Address, PathTest: pathTest})
	}
	defer b.Store.AskPathTest(context.WithoutCancel(ctx), nil)
	if err := b.Store.AskPathTest(ctx, texts); err != nil {
		return nil, err
	}
	b.Poke()

	// Send until all nodes with an order have reported. What is missing after the limit is
	// unknown, whatever the reason.
	trying, done := context.WithTimeout(ctx, pathTestLimit)
	defer done()
	go func() {
		defer done()
		_ = b.Store.Follow(trying, func() (bool, error) {
			nodes, err := b.Store.Statuses(trying)
			return err == nil && !slices.ContainsFunc(nodes, func(n cluster.Node) bool {
				order := orders[n.ID]
				return order != nil && (n.Status.PathTest == nil || n.Status.PathTest.Nonce != order.Nonce)
			}), nil
		})
	}()
	came, failed, err := pathtest.Ask(trying, facts.Addresses, peers)
	if err != nil {
		return nil, err
	}

	// Put together what came here, and what the nodes report.
	if nodes, err = b.Store.Statuses(context.WithoutCancel(ctx)); err != nil {
		return nil, err
	}
	var list []preflight.PathResult
	for i := range nodes {
		n := &nodes[i]
		c := preflight.PathResult{Node: n.Name}
		order := orders[n.ID]
		if c.Unknown, c.Remedy = unknown(n, order, failed); c.Unknown == "" {
			for _, p := range order.Paths {
				c.Sent = append(c.Sent, p.VIP)
			}
			c.Out, c.OwnOut = split(came[order.Nonce], c.Sent)
			c.In, c.OwnIn = split(n.Status.PathTest.Came, c.Sent)
		}
		list = append(list, c)
	}
	return list, nil
}

// unknown reports why nothing came of a node's part, and what to do; "" if it took
// part.
func unknown(n *cluster.Node, order *cluster.PathTest, failed map[string]error) (why, remedy string) {
	show := "iwx-node show " + n.Name
	switch report := n.Status.PathTest; {
	case order == nil:
		return "it is not reached", show
	case failed[order.Nonce] != nil:
		return failed[order.Nonce].Error(), "direct routing needs all servers on one link: iwx-lb edit SERVICE --forwarding tun, or: iwx-lb engine haproxy"
	case report != nil && report.Nonce == order.Nonce && report.Error != "":
		return "it reports: " + report.Error, show
	case report != nil && report.Nonce == order.Nonce:
		return "", ""
	}
	return "it did not answer within " + cli.Duration(pathTestLimit), show
}

// split reports which of the virtual addresses are among those that came, and
// whether there was another, the server's own.
func split(came, vips []netip.Addr) (list []netip.Addr, own bool) {
	for _, addr := range came {
		if slices.Contains(vips, addr) {
			list = append(list, addr)
		} else {
			own = true
		}
	}
	return list, own
}

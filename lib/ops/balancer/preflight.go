package balancer

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/lb"
	"iwx/lib/lb/ipvs"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/ops/balancer/pathtest"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// checkLimit is how long the checks may take, all at once.
const checkLimit = 10 * time.Second

// Preflight checks whether the engine that was chosen can balance here, and changes nothing.
func Preflight(c context.Context, b *client.Balancing) ([]prereq.Check, error) {
	facts, err := host.Read(b.Root)
	if err != nil {
		return nil, err
	}
	nodes := lists.Map(b.Servers[1:], func(s lb.Server) string { return s.Name }) // the manager comes first
	return preflight.Run(c, preflight.Balance{
		Host: preflight.Host{
			Paths: b.Paths, Facts: facts, Role: preflight.Manager, QuorumIP: b.Identity.Manager.Addr(), Port: b.Identity.Manager.Port(),
			Sys: "/", Command: command.Run, ProbeAddress: host.ProbeAddress,
		},
		Setup: b.Setup, IPVS: ipvs.Available, Nodes: nodes,
		TestPaths: func(ctx context.Context) ([]preflight.PathResult, error) { return testPaths(ctx, b, facts, b.Now) },
	}.Probes(), checkLimit), nil
}

// pathTestLimit is the time that the nodes have to report the packets of a path test.
const pathTestLimit = 7 * time.Second

// testPaths tests whether the network passes the packets of direct routing: the manager and each reachable
// node send each other test packets with the virtual IPs. It returns for each node which of them arrived.
func testPaths(ctx context.Context, b *client.Balancing, facts host.Facts, now func() time.Time) ([]preflight.PathResult, error) {
	paths, err := pathtest.Paths(facts.Addresses, b.Setup.Addrs())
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
	testCtx, done := context.WithTimeout(ctx, pathTestLimit)
	defer done()
	go func() {
		defer done()
		_ = b.Store.Follow(testCtx, func() (bool, error) {
			nodes, err := b.Store.Statuses(testCtx)
			return err == nil && !slices.ContainsFunc(nodes, func(n cluster.Node) bool {
				order := orders[n.ID]
				return order != nil && (n.Status.PathTest == nil || n.Status.PathTest.Nonce != order.Nonce)
			}), nil
		})
	}()
	received, sendErrs, err := pathtest.Ask(testCtx, facts.Addresses, peers)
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
		result := preflight.PathResult{Node: n.Name}
		order := orders[n.ID]
		if result.Unknown, result.Remedy = whyNoResult(n, order, sendErrs); result.Unknown == "" {
			for _, p := range order.Paths {
				result.Sent = append(result.Sent, p.VIP)
			}
			result.Out, result.OwnOut = splitReceived(received[order.Nonce], result.Sent)
			result.In, result.OwnIn = splitReceived(n.Status.PathTest.Came, result.Sent)
		}
		list = append(list, result)
	}
	return list, nil
}

// whyNoResult returns why the path test of a node has no result, and what to do about it; "" if it has one.
// order is nil if the node was not asked. sendErrs has the manager's errors, by the nonce of the order.
func whyNoResult(n *cluster.Node, order *cluster.PathTest, sendErrs map[string]error) (why, remedy string) {
	show := "iwx-node show " + n.Name
	switch report := n.Status.PathTest; {
	case order == nil:
		return "it is unreachable", show
	case sendErrs[order.Nonce] != nil:
		return sendErrs[order.Nonce].Error(), "direct routing requires all servers to be on the same network segment; use a tunnel: iwx-lb edit SERVICE --forwarding tun; or switch the engine: iwx-lb engine haproxy"
	case report != nil && report.Nonce == order.Nonce && report.Error != "":
		return "it reports: " + report.Error, show
	case report != nil && report.Nonce == order.Nonce:
		return "", ""
	}
	return "it did not respond within " + human.Duration(pathTestLimit), show
}

// splitReceived returns the virtual IPs among the addresses of received packets. own reports whether there
// was another address too, which is the server's own.
func splitReceived(received, vips []netip.Addr) (list []netip.Addr, own bool) {
	for _, addr := range received {
		if slices.Contains(vips, addr) {
			list = append(list, addr)
		} else {
			own = true
		}
	}
	return list, own
}

package balancer

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/prereq"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/pathtest"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

const (
	pathTestLimit = 7 * time.Second // for the nodes to report
	maxPorts      = 200             // that a node connects to in one test
)

// testsPaths reports whether iwx is responsible for the paths of this setup, and may test them.
func testsPaths(s *local.Server, setup *lb.Setup) bool {
	return !s.Sandboxed() && s.Config.LB.PathTest && !setup.External && len(setup.VIPs) > 0
}

// pathsOf returns the paths by which IPVS reaches a node, or would before there is a policy. The health checks cover
// those of a proxy.
func pathsOf(setup *lb.Setup, server *lb.Server) (list []lb.Path) {
	policies := setup.Policies
	if len(policies) == 0 {
		policies = lists.Map(setup.VIPs, func(v lb.VIP) lb.Policy { return lb.Policy{VIP: v.Addr} })
	}
	for _, p := range policies {
		path := lb.Path{VIP: p.VIP, Forwarding: setup.Forwarding(&p)}
		if path.Forwarding != lb.Proxy && p.HasMember(server.ID) && host.OfFamily(server.Addrs, p.VIP).IsValid() && !slices.Contains(list, path) {
			list = append(list, path)
		}
	}
	return list
}

// entrance returns the ports to which nodes connect to test a virtual IP. A node behind IPVS cannot be its client, so
// there the manager's own address on that interface stands in.
func entrance(c *desired.Cluster, path cluster.TestedPath) (ports []netip.AddrPort) {
	addr := c.Public(path.VIP)[0]
	for _, p := range c.Balancing.Policies {
		if p.VIP == path.VIP && c.Balancing.Forwarding(&p) == lb.Proxy {
			ports = append(ports, netip.AddrPortFrom(addr, p.Port))
		} else if p.VIP == path.VIP {
			ports = append(ports, netip.AddrPortFrom(path.Manager, p.Port))
		}
	}
	if ports == nil {
		ports = append(ports, netip.AddrPortFrom(addr, 80))
	}
	return ports
}

// TestPaths tests whether visitors reach the virtual IPs, and each node from there. It takes a few seconds, and saves
// the results for the daemon and the status.
func TestPaths(ctx context.Context, s *local.Server) (results []PathResult, err error) {
	if setup, err := s.Store.Balancing(ctx); err != nil || !testsPaths(s, &setup) {
		return nil, err
	}
	lock, err := daemon.WaitLock(ctx, filepath.Join(s.Run, "paths.lock"), time.Minute, "testing the network")
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	c, err1 := desired.LoadAddresses(ctx, s)
	here, err2 := host.Addresses()
	verdicts, err3 := s.Store.Verdicts(ctx)
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, err
	}
	paths, failed := pathtest.Paths(here, c.Balancing.Addrs())
	var ports []netip.AddrPort
	for _, path := range paths {
		ports = append(ports, entrance(c, path)...)
	}

	orders := map[string]*cluster.PathTest{} // by node id
	var peers []pathtest.Peer
	nodes := slices.DeleteFunc(slices.Clone(c.Members), func(n cluster.Registration) bool {
		return n.Membership != cluster.Member || n.Address == s.Identity.Address // a promoted server lists itself for a while
	})
	for _, n := range nodes {
		order := &cluster.PathTest{Nonce: pki.NewID(), Ports: ports[:min(len(ports), maxPorts)]}
		orders[n.ID] = order
		if c.Balancing.Engine == "ipvs" {
			order.Paths = paths
		}
		for _, addr := range c.BalancedAt(n.Address) {
			peers = append(peers, pathtest.Peer{Addr: addr, PathTest: order})
		}
	}
	replies, reports, err := exchange(ctx, s, here, orders, peers)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	failed = cmp.Or(failed, err)

	for _, n := range nodes {
		server := lb.Server{ID: n.ID, Addrs: c.BalancedAt(n.Address)}
		for _, path := range pathsOf(&c.Balancing, &server) {
			r, addr := PathResult{Path: path, Node: n.ID, Name: n.Name}, host.OfFamily(server.Addrs, path.VIP)
			e := pathtest.Evidence{Name: n.Name, Addr: addr, Router: vip.Gateway(ctx, addr), Report: reports[n.ID],
				Replies: replies[orders[n.ID].Nonce], Manager: host.Facts{Addresses: here}, Setup: &c.Balancing}
			switch {
			case failed != nil:
				r.Result = pathtest.Untested("iwx-cluster-setup status", "%v", failed)
			case e.Report == nil:
				r.Result, r.Absent, r.Awaited = pathtest.Untested("iwx-node show "+n.Name, "it did not respond within %s", pathTestLimit), true, true
			default:
				r.Result = e.Judge(path)
			}
			results = append(results, r)
		}
	}
	for _, path := range paths {
		ports := entrance(c, path)
		p := c.Balancing.Policy(netip.AddrPortFrom(path.VIP, ports[0].Port()))
		standsIn := ports[0].Addr() == path.Manager
		result, tested := pathtest.JudgePorts(ports, slices.Collect(maps.Values(reports)), p != nil && !standsIn && s.Balancer().Runs())
		r := PathResult{Path: lb.Path{VIP: path.VIP}, Result: result, Absent: !tested || p == nil, Passed: p != nil && result.Status == prereq.OK}
		if standsIn && r.Passed {
			r.Result, r.Absent = pathtest.Untested("try it from another network", "with ipvs, the nodes can only try the manager's own address, which works"), true
		} else if r.Status == prereq.Fail && (standsIn || p == nil) { // the firewall may rightly close these
			r.Status = prereq.Warn
		}
		results = append(results, r)
	}
	return results, savePaths(s, results, len(verdicts) > 0)
}

// exchange gives the nodes their orders, and sends packets until those that are reachable have reported. It returns the
// sources of their packets by nonce, and their reports by node id.
func exchange(ctx context.Context, s *local.Server, here []host.Address, orders map[string]*cluster.PathTest, peers []pathtest.Peer) (
	replies map[string][]netip.Addr, reports map[string]*cluster.PathTestReport, err error) {
	nodes, err := s.Store.Statuses(ctx)
	if err != nil {
		return nil, nil, err
	}
	ctx, done := context.WithTimeout(ctx, pathTestLimit)
	sent := panics.Start(func() (err error) { replies, err = pathtest.Ask(ctx, here, peers); return err })
	reports = collectReports(ctx, s, nodes, orders)
	done()
	err = <-sent
	return replies, reports, err
}

// collectReports asks all reachable nodes at once to run their tests. It tries again until ctx ends, since a daemon may be
// restarting. A node without a valid report is left out.
func collectReports(ctx context.Context, s *local.Server, nodes []cluster.Node, orders map[string]*cluster.PathTest) map[string]*cluster.PathTestReport {
	answers := make([]*cluster.PathTestReport, len(nodes))
	var calls sync.WaitGroup
	for i, n := range nodes {
		if orders[n.ID] == nil || n.Status.Once || !n.SilentSince.IsZero() {
			continue
		}
		calls.Go(func() {
			_ = wait.Until(ctx, wait.Every(250*time.Millisecond), func() (bool, error) {
				var report cluster.PathTestReport
				err := panics.Catch(func() error { return channel.Ask(ctx, s.Run, &n, pathtest.Service, orders[n.ID], &report) })
				if err == nil && report.Check() == nil {
					answers[i] = &report
				}
				return err == nil, nil
			})
		})
	}
	calls.Wait()
	reports := map[string]*cluster.PathTestReport{}
	for i, report := range answers {
		if report != nil {
			reports[nodes[i].ID] = report
		}
	}
	return reports
}

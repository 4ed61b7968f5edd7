package balancer

import (
	"context"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/panics"
)

// reviewLimit is how long a tool waits for the servers to review their virtual hosts.
const reviewLimit = 5 * time.Second

// WarnOfBlocks names the virtual hosts that the balancer's visitors cannot reach. It leaves out a server that does not
// answer in time, whose faults the status shows later.
func WarnOfBlocks(ctx context.Context, s *local.Server) {
	ctx, cancel := context.WithTimeout(ctx, reviewLimit)
	defer cancel()
	c, err := desired.LoadAddresses(ctx, s)
	if err != nil {
		return
	}
	nodes, err := s.Store.Statuses(ctx)
	if err != nil {
		return
	}
	servers := []*cluster.Node{nil} // the manager
	for i := range nodes {
		servers = append(servers, &nodes[i])
	}
	faults := make([][]site.BlockFault, len(servers))
	panics.Each(len(servers), len(servers), func(i int) error {
		arrivals := c.Arrivals(lb.ManagerID, s.Identity.Address)
		if n := servers[i]; n != nil {
			arrivals = c.Arrivals(n.ID, n.Address)
		}
		if len(arrivals) == 0 {
			return nil
		}
		return channel.Ask(ctx, s.Run, servers[i], site.ReviewService, arrivals, &faults[i])
	})
	for i, n := range servers {
		name := s.Identity.Name
		if n != nil {
			name = n.Name
		}
		for _, f := range site.LimitBlockFaults(faults[i]) {
			s.Warnf("on %s, virtual host %s: %s; %s", name, f.Block, f.Detail, f.Change)
		}
	}
}

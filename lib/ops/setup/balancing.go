package setup

import (
	"fmt"
	"os"

	"iwx/lib/local"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/balancer/delivery"
	"iwx/lib/sys/fault"
)

// endBalancing stops the load balancer of a manager that leaves its cluster, whose engines would otherwise outlive it. It
// returns what it leaves, including the mail routes that balancing has needed. Repeating it is safe.
func (here *Host) endBalancing() (left []string, err error) {
	if here.Identity == nil || !here.IsManager() || here.Rejoins {
		return nil, nil
	}
	balancing, err := here.Store.Balancing(here.Ctx)
	if err != nil || len(balancing.Addrs()) == 0 {
		return nil, err
	}
	if err := here.Teardown().EndUnit(here.Ctx, local.BalanceUnit); err != nil {
		return nil, err
	}
	for name, engine := range balancer.UsableEngines(here.Ctx, here.Server) {
		if _, err := balancer.Empty(here.Ctx, engine); err != nil {
			left = append(left, fmt.Sprintf("the virtual services of engine %s: %s", name, fault.Message(err)))
		}
	}
	if err := os.RemoveAll(here.HAProxy); err != nil {
		return nil, err
	}
	routes, err := delivery.Read(here.Ctx, here.Server, &balancing)
	if err != nil { // A broken Postfix must not keep a server in its cluster.
		here.Warnf("%s", fault.Message(err))
	}
	for _, route := range routes.ToManager {
		left = append(left, "Postfix's "+route+", which delivers no mail without the quorum IP; see Before leaving in iwx-existing(7)")
	}
	return left, nil
}

package engines

import (
	"context"
	"strings"
	"time"

	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/relay/relayhost"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// relayLimit is how long a start waits for the servers to set up their relays.
const relayLimit = 15 * time.Second

// checkRelays fails if a server would need a relay with HAProxy, and cannot run one. That server would get no clients.
func checkRelays(ctx context.Context, b *client.Balancing) error {
	if b.Sandboxed() || b.Setup.External {
		return nil
	}
	future, err := desired.LoadAddresses(ctx, b.Server)
	if err != nil {
		return err
	}
	future.Balancing.Engine = "haproxy"
	if len(future.Relayed(lb.ManagerID)) == 0 {
		return nil
	}
	if err := relayhost.Available(ctx); err != nil {
		return err
	}
	var lacking []string
	for i := range future.Members {
		n := &future.Members[i]
		if n.Network != nil && n.Network.NoNFTables && len(future.Relayed(n.ID)) > 0 {
			lacking = append(lacking, n.Name)
		}
	}
	if lacking == nil {
		return nil
	}
	missing := fault.New(fault.Failed, "the relay needs the package nftables, which is not installed on %s", strings.Join(lacking, ", "))
	return fault.Hint(missing, "iwx-queue run -- %s; %s", host.FamilyOf("").InstallPackages("nftables"), relayhost.WithoutRelay)
}

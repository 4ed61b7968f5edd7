package queued

import (
	"context"
	"os"

	"iwx/lib/cluster/standby"
	"iwx/lib/desired"
	"iwx/lib/ops/caches"
)

// caches returns the part of the daemon that serves the manager's caches.
func (m *managerDaemon) caches() caches.Manager {
	switching := func() bool { return m.role.CheckServing() != nil }
	return caches.Manager{Server: m.Server, Members: m.rules.Members, Switching: switching}
}

// openTunnel returns a connection that becomes a node's tunnel to the caches. ctx is the daemon's.
func (m *managerDaemon) openTunnel(ctx context.Context, node string) (*os.File, error) {
	return standby.Converse(ctx, m.log, "a node's tunnel", func(conn *os.File) error {
		return m.hub.ServeTunnel(ctx, node, conn, m.caches().Connect)
	})
}

func (n *nodeDaemon) hasCaches() bool { return n.hasItem(desired.KindCache) }

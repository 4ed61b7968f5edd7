package queued

import (
	"context"
	"os"
	"strings"

	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/standby"
	"iwx/lib/desired"
	"iwx/lib/ops/caches"
	"iwx/lib/ops/sites/walmode"
	"iwx/lib/site/unit"
)

// caches returns the part of the daemon that serves the manager's caches.
func (m *managerDaemon) caches() caches.Manager {
	switching := func() bool { return m.role.CheckServing() != nil }
	return caches.Manager{Server: m.Server, Members: m.rules.Members, Switching: switching}
}

// openTunnel returns a connection that becomes a node's tunnel to the caches and the sites. ctx is the daemon's.
func (m *managerDaemon) openTunnel(ctx context.Context, node string) (*os.File, error) {
	return standby.Converse(ctx, m.log, "a node's tunnel", func(conn *os.File) error {
		return m.hub.ServeTunnel(ctx, node, conn, m.connect)
	})
}

// connect implements channel.Connect.
func (m *managerDaemon) connect(ctx context.Context, target string) (channel.Target, error) {
	if strings.HasPrefix(target, unit.TargetPrefix) {
		return walmode.Connect(ctx, m.Root, target)
	}
	return m.caches().Connect(ctx, target)
}

func (n *nodeDaemon) hasCaches() bool { return n.hasItem(desired.KindCache) }

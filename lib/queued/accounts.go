package queued

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/database"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// admitNodes creates the sites' database accounts for new nodes, until ctx ends. In a routed network, each node needs
// its own. Meanwhile, the file NoDatabase keeps those nodes out of the pools.
func (m *managerDaemon) admitNodes(ctx context.Context) error {
	addresses := func() []string {
		return lists.Map(m.rules.Members(), func(n cluster.Registration) string { return n.Address.String() })
	}
	admitted, due := addresses(), true // the previous daemon may not have finished
	for !m.Sandboxed() && ctx.Err() == nil {
		changed, all := m.rules.Changed(), addresses()
		waiting := slices.DeleteFunc(slices.Clone(all), func(addr string) bool { return slices.Contains(admitted, addr) })
		if due || len(waiting) > 0 {
			err := m.tryLogged(ctx, "cannot create the database accounts for new nodes", func(ctx context.Context) error {
				if err := cmp.Or(atomicfile.Write(m.NoDatabase, []byte(strings.Join(waiting, " ")), 0o600), database.AdmitServers(ctx, m.current())); err != nil {
					return err
				}
				defer daemon.Poke(m.Balance)
				return atomicfile.Remove(m.NoDatabase)
			})
			if due = err != nil; due {
				_ = wait.Sleep(ctx, 10*time.Second)
				continue
			}
			admitted = all
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
	return nil
}

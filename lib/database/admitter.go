package database

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Admitter creates the sites' database accounts for new nodes. In a routed network, each node needs its own.
type Admitter struct {
	Server *local.Server
	Log    *slog.Logger
	Rules  *cluster.Manager
}

// Run follows the members until ctx ends. The file NoDatabase keeps a node out of the pools until it has its accounts.
func (a *Admitter) Run(ctx context.Context) error {
	addresses := func() []string {
		return lists.Map(a.Rules.Members(), func(n cluster.Registration) string { return n.Address.String() })
	}
	admitted, due := addresses(), true // the previous daemon may not have finished
	for ctx.Err() == nil {
		changed, all := a.Rules.Changed(), addresses()
		waiting := slices.DeleteFunc(slices.Clone(all), func(addr string) bool { return slices.Contains(admitted, addr) })
		if due || len(waiting) > 0 {
			err := daemon.Round(ctx, a.Log, "cannot create the database accounts for new nodes", func(ctx context.Context) error {
				if a.Server.Sandboxed() {
					return nil
				}
				if err := cmp.Or(atomicfile.Write(a.Server.NoDatabase, []byte(strings.Join(waiting, " ")), 0o600), AdmitServers(ctx, a.Server.Latest())); err != nil {
					return err
				}
				defer daemon.Poke(a.Server.Balance)
				return atomicfile.Remove(a.Server.NoDatabase)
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

package balancer

import (
	"context"
	"slices"
	"time"

	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/lb/ipvs"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// checkLimit is how long the checks may take, all at once.
const checkLimit = 10 * time.Second

// Preflight checks whether the engine that was chosen can balance here. It changes no setting.
func Preflight(ctx context.Context, b *client.Balancing) ([]prereq.Check, error) {
	facts, err := host.Read(b.Root)
	if err != nil {
		return nil, err
	}
	checks := preflight.Run(ctx, preflight.Balance{
		Host: preflight.Host{
			Paths: b.Paths, Facts: facts, Role: preflight.Manager, QuorumIP: b.Identity.Manager.Addr(), Port: b.Identity.Manager.Port(),
			Sys: "/", Command: command.Run, ProbeAddress: host.ProbeAddress,
		},
		Setup: b.Setup, IPVS: ipvs.Available, SharePorts: b.Config.LB.SharePorts,
	}.Probes(), checkLimit)
	results, err := TestPaths(ctx, b.Server)
	if !slices.ContainsFunc(results, func(r PathResult) bool { return r.Node != "" }) {
		checks = append(checks, prereq.Check{Name: preflight.NameNetwork, Status: prereq.Skip, Detail: "no node gets the visitors' packets from ipvs"})
	}
	return append(checks, lists.Map(results, PathResult.Check)...), err
}

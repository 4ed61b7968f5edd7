package feature

import (
	"context"
	"errors"
	"os/exec"

	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/lb"
	"iwx/lib/lb/haproxy"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
)

// PrepareHAProxy installs HAProxy on the manager and the standby, and makes sure that it can get the balanced ports. It
// does not disturb the engine in use. Repeating it is safe.
func PrepareHAProxy(ctx context.Context, s *local.Server, setup *lb.Setup) error {
	programs := []string{"nftables", "haproxy"}
	if _, noNFT := exec.LookPath("nft"); noNFT != nil || haproxy.Available(s.Paths) != nil {
		if err := NewInstaller(ctx, s, s.Paths).Run(programs); err != nil {
			return err
		}
	}
	standby, err := s.Store.Standby(ctx)
	undiverted := errors.New("the standby has an earlier version of iwx; upgrade it, and run this again") // it would reject the setting
	if facts, _ := s.Store.Facts(ctx, standby.Node); standby.Node == "" || facts.Network != nil {
		undiverted = haproxy.New(s.Paths).Divert(ctx)
	}
	if undiverted != nil {
		s.Warnf("haproxy cannot share its ports with other programs: %s", fault.Message(undiverted))
	}
	future := preflight.Balance{Host: preflight.Host{Paths: s.Paths, Sys: "/"}, Setup: *setup, SharePorts: undiverted == nil}
	future.Setup.Engine = "haproxy"
	if r := future.Listeners(ctx); r.Status == prereq.Fail {
		return fault.Hint(fault.New(fault.Failed, "%s; nothing changed", r.Detail), "%s", r.Remedy)
	}
	if err == nil && standby.Node != "" && setup.Engine != "haproxy" {
		_, err = appendEntry(ctx, s, installCommand(ctx, s, programs), queue.Nodes(standby.Node))
	}
	if err == nil && undiverted == nil {
		s.Config, _, err = local.ChangeSettings(ctx, s.Paths, func(f *conf.File) error { return f.Set("lb.share_ports", "true") })
	}
	return err
}

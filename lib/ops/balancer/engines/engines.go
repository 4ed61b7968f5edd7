// Package engines switches a cluster from one load balancing engine to another.
package engines

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"time"

	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/lb"
	"iwx/lib/lb/haproxy"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/ops/balancer/pathtest"
	"iwx/lib/ops/setup/installer"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Choose switches to the engine that the administrator names. From then on, PrepareStart keeps it.
func Choose(ctx context.Context, b *client.Balancing, name string) error {
	if err := useEngine(ctx, b, name); err != nil {
		return err
	}
	return atomicfile.Remove(b.EngineOpen)
}

// useEngine switches to an engine. If that fails, the former engine stays in use.
func useEngine(ctx context.Context, b *client.Balancing, name string) error {
	former, shared := b.Setup.Engine, b.Config.LB.SharePorts
	_, changed, err := b.Setup.UseEngine(name)
	if err == nil && name == "haproxy" && !b.Sandboxed() {
		err = prepareHAProxy(ctx, b.Server, &b.Setup)
	}
	if err == nil && changed {
		err = balancer.Usable(ctx, b.Server, name)
	}
	if err != nil {
		return err
	}
	save := func(name string) error {
		return b.Change(context.WithoutCancel(ctx), func(setup *lb.Setup) (err error) {
			*setup, _, err = setup.UseEngine(name)
			return err
		})
	}
	if !changed && shared == b.Config.LB.SharePorts {
		b.Notef("the engine is already %s; nothing changed", name)
		return nil
	}
	if err := save(name); err != nil {
		return err
	}
	// The nodes stop accepting the former engine's packets at once, so do not wait for the daemon's retries.
	_ = b.Await(ctx, time.Minute, func(r *lb.Report) bool {
		if r.Engine == name && r.Error != "" && !r.Waits && !r.EngineUnreadable {
			err = fault.Hint(fault.New(fault.Failed, "%s does not start: %s", name, r.Error), "journalctl -u iwx-lb -u iwx-haproxy")
		}
		return err != nil || r.Engine == name && len(r.Pending) == 0
	})
	if err == nil {
		err = b.AwaitEngine(ctx)
	}
	switch {
	case err != nil && changed && former != "":
		return cmp.Or(save(former), b.AwaitEngine(ctx), fault.Errorf("%w; %s stays in use", err, former))
	case err != nil:
		return err
	case !changed:
		b.Notef("haproxy now shares its ports with the other services")
	case former == "":
		b.Notef("the engine is now %s", name)
	default:
		b.Notef("the engine is now %s instead of %s", name, former)
	}
	if b.Sandboxed() {
		return nil
	}
	defer b.AnnounceIfSlow("wait for the servers to follow")()
	if err := b.AwaitItems(ctx, 3*time.Minute, vip.Kind, siteitem.KindClientAddress); err != nil {
		b.Warnf("%s", fault.Message(err))
	}
	// The daemon adds a node a moment after it has followed. The status explains one that stays out.
	_ = b.Await(ctx, 15*time.Second, func(r *lb.Report) bool {
		return r.Stopped || len(r.Pending) == 0 && !slices.ContainsFunc(balancer.Members(r, nil), func(m balancer.Member) bool {
			return m.Reason != "" || m.Pending
		})
	})
	return nil
}

// PrepareStart tests the visitors' paths before balancing starts. At the first start, it switches to HAProxy if the
// network rules out IPVS and the administrator has not chosen an engine.
func PrepareStart(ctx context.Context, b *client.Balancing) error {
	results, err := balancer.TestPaths(ctx, b.Server)
	i := slices.IndexFunc(results, func(r balancer.PathResult) bool { return r.Remedy == pathtest.UseProxy })
	if _, chosen := os.Stat(b.EngineOpen); chosen == nil && i >= 0 {
		if _, _, unsupported := b.Setup.UseEngine("haproxy"); unsupported != nil {
			b.Warnf("cannot use haproxy instead: %s; %s", fault.Message(unsupported), fault.HintOf(unsupported))
		} else {
			b.Notef("using haproxy, because direct routing does not work here: %s", results[i].Detail)
			if err = useEngine(ctx, b, "haproxy"); err == nil {
				results, err = balancer.TestPaths(ctx, b.Server)
			}
		}
	}
	if err != nil {
		return err
	}
	balancer.WarnOfPaths(b.UI, results)
	if slices.ContainsFunc(results, func(r balancer.PathResult) bool { return r.Node != "" && r.Status == prereq.Warn }) {
		return nil // the next start decides
	}
	return atomicfile.Remove(b.EngineOpen)
}

// prepareHAProxy installs HAProxy on the manager and the standby, and makes sure that it can get the balanced ports. It
// does not disturb the engine in use. Repeating it is safe.
func prepareHAProxy(ctx context.Context, s *local.Server, setup *lb.Setup) error {
	if _, noNFT := exec.LookPath("nft"); noNFT != nil || haproxy.Available(s.Paths, false) != nil {
		here := installer.New(ctx, s, s.Paths)
		steps := here.PackageSteps(installer.Want{Program: host.NFTables}, installer.Want{Program: host.HAProxy})
		if err := here.Run(steps); err != nil {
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
		_, err = installer.QueueFor(ctx, s, standby.Node, []string{"nftables", "haproxy"})
	}
	if err == nil && undiverted == nil {
		s.Config, _, err = s.ChangeSettings(ctx, func(f *conf.File) error { return f.Set("lb.share_ports", "true") })
	}
	return err
}

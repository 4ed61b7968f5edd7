// Package engines switches a cluster from one load balancing engine to another.
package engines

import (
	"cmp"
	"context"
	"os/exec"
	"slices"
	"time"

	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/desired"
	"iwx/lib/desired/zonestate"
	"iwx/lib/lb"
	"iwx/lib/lb/haproxy"
	"iwx/lib/lb/relay"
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
	changed, err := prepare(ctx, b, name)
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
		if r.SharePorts != (b.Config.LB.SharePorts && !b.Sandboxed()) {
			return false // Its error is from before the change.
		}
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
	if err := b.AwaitItems(ctx, 3*time.Minute, vip.Kind, relay.Kind, siteitem.KindClientAddress); err != nil {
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

// prepare does all that an engine needs before it is saved, and reports whether it differs from the present one.
func prepare(ctx context.Context, b *client.Balancing, name string) (changed bool, err error) {
	if _, changed, err = b.Setup.UseEngine(name); err != nil {
		return false, err
	}
	canShare := false
	if name == "haproxy" && !b.Sandboxed() {
		if canShare, err = prepareHAProxy(ctx, b.Server, &b.Setup); err != nil {
			return false, err
		}
		if err := checkRelays(ctx, b); err != nil {
			return false, err
		}
	}
	if changed {
		if err := balancer.Usable(ctx, b.Server, name); err != nil {
			return false, err
		}
	}
	err = zonestate.Announce(ctx, b.Server, func(future *desired.Cluster) error {
		future.Balancing.Engine = name
		future.Config.LB.SharePorts = future.Config.LB.SharePorts || canShare
		return nil
	})
	if err != nil || !canShare {
		return changed, err
	}
	b.Config, _, err = b.ChangeSettings(ctx, func(f *conf.File) error { return f.Set("lb.share_ports", "true") })
	return changed, err
}

// PrepareStart tests the visitors' paths before balancing starts. If the administrator has not chosen an engine, the
// first start completes the choice of setup: it prepares HAProxy, or switches to it if the network rules out IPVS.
func PrepareStart(ctx context.Context, b *client.Balancing) error {
	isOpen := atomicfile.Exists(b.EngineOpen)
	if isOpen && b.Setup.Engine == "haproxy" && !b.Setup.External {
		if _, err := prepare(ctx, b, "haproxy"); err != nil {
			return err
		}
	} else if b.Setup.Engine == "haproxy" {
		if err := checkRelays(ctx, b); err != nil {
			return err
		}
	}
	results, err := balancer.TestPaths(ctx, b.Server)
	i := slices.IndexFunc(results, func(r balancer.PathResult) bool { return r.Remedy == pathtest.UseProxy })
	if isOpen && i >= 0 {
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
	if err := b.AwaitItems(ctx, relayLimit, relay.Kind); err != nil { // A server gets no clients until then.
		b.Warnf("%s", fault.Message(err))
	}
	if slices.ContainsFunc(results, func(r balancer.PathResult) bool { return r.Node != "" && r.Status == prereq.Warn }) {
		return nil // the next start decides
	}
	return atomicfile.Remove(b.EngineOpen)
}

// prepareHAProxy installs HAProxy on the manager and the standby, and makes sure that it can get the balanced ports. It
// reports whether lb.share_ports can be set, and does not disturb the engine in use. Repeating it is safe.
func prepareHAProxy(ctx context.Context, s *local.Server, setup *lb.Setup) (canShare bool, err error) {
	if _, noNFT := exec.LookPath("nft"); noNFT != nil || haproxy.Available(s.Paths, false) != nil {
		here := installer.New(ctx, s, s.Paths)
		steps := here.PackageSteps(installer.Want{Program: host.NFTables}, installer.Want{Program: host.HAProxy})
		if err := here.Run(steps); err != nil {
			return false, err
		}
	}
	standby, err := s.Store.Standby(ctx)
	_, undiverted := haproxy.New(s.Paths).Divert(ctx)
	if undiverted != nil {
		s.Warnf("haproxy cannot share its ports with other programs: %s", fault.Message(undiverted))
	}
	future := preflight.Balance{Host: preflight.Host{Paths: s.Paths, Sys: "/"}, Setup: *setup, SharePorts: undiverted == nil}
	future.Setup.Engine = "haproxy"
	if r := future.Listeners(ctx); r.Status == prereq.Fail {
		return false, fault.Hint(fault.New(fault.Failed, "%s; nothing changed", r.Detail), "%s", r.Remedy)
	}
	isNew := setup.Engine != "haproxy" || undiverted == nil && !s.Config.LB.SharePorts
	if err == nil && standby.Node != "" && isNew {
		_, err = installer.QueueFor(ctx, s, standby.Node, []string{"nftables", "haproxy"})
	}
	return undiverted == nil, err
}

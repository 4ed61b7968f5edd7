package lbtool

import (
	"cmp"
	"context"
	"os"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster/prereq"
	"iwx/lib/lb"
	"iwx/lib/lb/vip"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/balancer/pathtest"
	"iwx/lib/ops/feature"
	"iwx/lib/site/realip"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

type engineVerb struct {
	cli.Output
	Name string `arg:"" optional:"" complete:"engine" help:"Engine to switch to: ipvs or haproxy."`
}

// Run lists the engines. With a name, it switches to that engine, if it is usable and supports all policies,
// and waits until the engine has them.
func (v *engineVerb) Run(c *cli.Context, b *balancing) error {
	if v.Name == "" {
		return cli.Table[lb.Ability]{Singular: "engine", Plural: "engines", Columns: []cli.Column[lb.Ability]{
			{Name: "engine", Value: func(a lb.Ability) any { return a.Engine }},
			{Name: "chosen", Value: func(a lb.Ability) any { return a.Engine == b.Setup.Engine }},
			{Name: "schedulers", Value: func(a lb.Ability) any { return a.Schedulers }, Wrap: true},
			{Name: "forwarding", Value: func(a lb.Ability) any { return forwardings(a) }},
		}}.Write(c, v.Output, lb.Abilities())
	}
	if err := b.useEngine(c, v.Name); err != nil {
		return err
	}
	return atomicfile.Remove(b.EngineOpen)
}

// useEngine switches to an engine. If that fails, the former engine stays in use.
func (b *balancing) useEngine(c *cli.Context, name string) error {
	former, shared := b.Setup.Engine, b.Config.LB.SharePorts
	_, changed, err := b.Setup.UseEngine(name)
	if err == nil && name == "haproxy" && !b.Sandboxed() {
		err = feature.PrepareHAProxy(c, b.Server, &b.Setup)
	}
	if err == nil && changed {
		err = balancer.Usable(c, b.Server, name)
	}
	if err != nil {
		return err
	}
	save := func(name string) error {
		return b.Change(context.WithoutCancel(c), func(setup *lb.Setup) (err error) {
			*setup, _, err = setup.UseEngine(name)
			return err
		})
	}
	if !changed && shared == b.Config.LB.SharePorts {
		c.Notef("the engine is already %s; nothing changed", name)
		return nil
	}
	if err := save(name); err != nil {
		return err
	}
	// The nodes stop accepting the former engine's packets at once, so do not wait for the daemon's retries.
	_ = b.Await(c, time.Minute, func(r *lb.Report) bool {
		if r.Engine == name && r.Error != "" && !r.Waits && !r.EngineUnreadable {
			err = fault.Hint(fault.New(fault.Failed, "%s does not start: %s", name, r.Error), "journalctl -u iwx-lb -u iwx-haproxy")
		}
		return err != nil || r.Engine == name && len(r.Pending) == 0
	})
	if err == nil {
		err = b.AwaitEngine(c)
	}
	switch {
	case err != nil && changed && former != "":
		return cmp.Or(save(former), b.AwaitEngine(c), fault.Errorf("%w; %s stays in use", err, former))
	case err != nil:
		return err
	case !changed:
		c.Notef("haproxy now shares its ports with the other services")
	case former == "":
		c.Notef("the engine is now %s", name)
	default:
		c.Notef("the engine is now %s instead of %s", name, former)
	}
	if b.Sandboxed() {
		return nil
	}
	defer c.AnnounceIfSlow("wait for the servers to follow")()
	if err := b.AwaitItems(c, 3*time.Minute, vip.Kind, realip.Kind); err != nil {
		c.Warnf("%s", fault.Message(err))
	}
	return nil
}

// chooseEngine tests the visitors' paths before balancing starts. At the first start, it switches to HAProxy if the
// network rules out IPVS and the administrator has not chosen an engine.
func (b *balancing) chooseEngine(c *cli.Context) error {
	results, err := balancer.TestPaths(c, b.Server)
	i := slices.IndexFunc(results, func(r balancer.PathResult) bool { return r.Remedy == pathtest.UseProxy })
	if _, chosen := os.Stat(b.EngineOpen); chosen == nil && i >= 0 {
		if _, _, unsupported := b.Setup.UseEngine("haproxy"); unsupported != nil {
			c.Warnf("cannot use haproxy instead: %s; %s", fault.Message(unsupported), fault.HintOf(unsupported))
		} else {
			c.Notef("using haproxy, because direct routing does not work here: %s", results[i].Detail)
			if err = b.useEngine(c, "haproxy"); err == nil {
				results, err = balancer.TestPaths(c, b.Server)
			}
		}
	}
	if err != nil {
		return err
	}
	warnOfPaths(c, results)
	if slices.ContainsFunc(results, func(r balancer.PathResult) bool { return r.Node != "" && r.Status == prereq.Warn }) {
		return nil // the next start decides
	}
	return atomicfile.Remove(b.EngineOpen)
}

func warnOfPaths(c *cli.Context, results []balancer.PathResult) {
	for _, r := range results {
		if r.Status != prereq.OK {
			c.Warnf("%s: %s; %s", r.Check().Name, r.Detail, r.Remedy)
		}
	}
}

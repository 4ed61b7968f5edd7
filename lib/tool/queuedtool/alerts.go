package queuedtool

import (
	"context"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
	"iwx/lib/tool/lbtool"
	"iwx/lib/tool/setuptool"
)

// alerts tells the administrators what is wrong, in each way that is set.
type alerts struct {
	*daemonBase
	pause *atomic.Bool // true while the manager hands over: what ends then is no fault
	spec  func() alert.Spec
	find  func(context.Context) (conditions []cli.Condition, drained func(node string) bool, err error)

	memory map[string]alert.Memory // by way; nil until it is read. From then on, its times do not follow the clock
	saved  bool
	next   map[string]time.Time     // by way: not before, since it has failed
	tries  map[string]*wait.Backoff // by way
}

// Times of alerts.
const (
	alertEvery  = 30 * time.Second // looks for problems; more often if changes are told sooner
	alertAgain  = time.Minute      // after a failure: a command may have told somebody before it failed
	alertSeldom = 15 * time.Minute
)

// run looks for problems now and then. Nothing else waits for it.
func (a *alerts) run(ctx context.Context) error {
	var config *conf.Config
	for {
		if now := a.config.Load(); now != config { // it may send with other settings
			config, a.next, a.tries = now, map[string]time.Time{}, map[string]*wait.Backoff{}
		}
		took, spec := wait.Stopwatch(), a.spec()
		if !a.pause.Load() {
			_ = a.tryLogged(ctx, "cannot look for problems to report", func(ctx context.Context) error { return a.look(ctx, &spec) })
		}
		every := alertEvery
		if spec.Delay > 0 {
			every = min(every, spec.Delay/2)
		}
		if wait.Sleep(ctx, wait.Pace(every, took())) != nil {
			return nil
		}
	}
}

// look tells what is due, and saves what was told.
func (a *alerts) look(ctx context.Context, spec *alert.Spec) (err error) {
	if a.memory == nil {
		if a.memory, err = a.Store.Alerts(ctx); err != nil {
			return err
		}
		a.saved = true
	}
	ways := spec.Ways()
	var conditions []cli.Condition
	var drained func(string) bool
	if len(ways) > 0 {
		if conditions, drained, err = a.find(ctx); err != nil {
			return err
		}
	}
	present := map[string]alert.Memory{}
	for _, way := range ways {
		// That a way fails is not told by itself: a message that arrives proves the opposite.
		others := slices.DeleteFunc(slices.Clone(conditions), func(c cli.Condition) bool { return c.Kind == alert.KindAlert && c.Item == way.Name })
		memory := a.memory[way.Name]
		var news []alert.News
		memory.Told, news = alert.Next(memory.Told, alert.Problems(others, a.Identity.Name, drained), alert.Rule{Delay: spec.Delay, Repeat: spec.Repeat}, a.ctx.Now())
		if len(news) > 0 && !a.ctx.Now().Before(a.next[way.Name]) {
			a.send(ctx, way, &memory, news)
		}
		present[way.Name] = memory
	}
	a.saved = a.saved && reflect.DeepEqual(present, a.memory)
	a.memory = present
	if a.saved {
		return nil
	}
	err = a.Store.SaveAlerts(context.WithoutCancel(ctx), present) // also if the daemon ends: else the next one repeats it
	a.saved = err == nil
	return err
}

// send sends a message, and notes what became of it.
func (a *alerts) send(ctx context.Context, way alert.Way, memory *alert.Memory, news []alert.News) {
	m := alert.Write(a.Identity.ClusterName, a.Identity.Name, news, a.ctx.Now())
	err := way.Send(ctx, &m)
	if err != nil && ctx.Err() != nil {
		return // the next daemon sends it
	}
	if err == nil {
		a.log.Info("told the administrators", "way", way.Name, "subject", m.Subject)
		alert.Say(memory.Told, news, a.ctx.Now())
		memory.Error, memory.Hint, memory.FailedAt = "", "", time.Time{}
		delete(a.tries, way.Name)
		return
	}
	a.log.Error("cannot tell the administrators", "way", way.Name, "subject", m.Subject, "error", err)
	if memory.Error == "" {
		memory.FailedAt = a.ctx.Now()
	}
	memory.Error, memory.Hint = fault.Plain(err), fault.HintOf(err)
	if a.tries[way.Name] == nil {
		a.tries[way.Name] = &wait.Backoff{First: alertAgain, Max: alertSeldom}
	}
	a.next[way.Name] = a.ctx.Now().Add(a.tries[way.Name].Failed(0))
}

// alerts returns the part of the manager's daemon that tells what the status pages show.
func (m *managerDaemon) alerts() *alerts {
	return &alerts{daemonBase: m.daemonBase, pause: &m.switching, find: m.conditions, spec: func() alert.Spec { return alert.Spec(m.config.Load().Alert) }}
}

// conditions returns what the status pages show, and which nodes get no new connections of any service.
func (m *managerDaemon) conditions(ctx context.Context) (list []cli.Condition, drained func(string) bool, err error) {
	c, server := *m.ctx, *m.Server
	c.Context, server.Config = ctx, *m.config.Load()
	list, err = setuptool.Conditions(&c, &server)
	if err != nil {
		return nil, nil, err
	}
	balancing, err := lbtool.Conditions(&c, &server)
	if err != nil {
		return nil, nil, err
	}
	setup, err := m.Store.Balancing(ctx)
	names := map[string]bool{}
	for _, n := range m.rules.Members() {
		names[n.Name] = slices.ContainsFunc(setup.Drains, func(d lb.Drain) bool { return d.Server == n.ID && d.Service == "" })
	}
	return append(list, balancing...), func(node string) bool { return names[node] }, err
}

// silence is how much longer than any other change the silence of the manager has to last: it may reboot.
const silence = 3

// alerts returns the part of a node's daemon that tells when the manager is silent, if the manager has chosen
// this node for it.
func (n *nodeDaemon) alerts() *alerts {
	spec := func() alert.Spec {
		spec := alert.Of(n.keeper.Desired())
		spec.Delay *= silence
		return spec
	}
	return &alerts{daemonBase: n.daemonBase, pause: &atomic.Bool{}, spec: spec, find: func(ctx context.Context) (list []cli.Condition, drained func(string) bool, err error) {
		contact, err := n.Store.Contact(ctx)
		if err != nil || contact.SilentAt.IsZero() {
			return nil, nil, err
		}
		id, err := n.Store.Identity(ctx)
		if err != nil {
			return nil, nil, err
		}
		return []cli.Condition{{
			Kind: nodestatus.KindManager, Node: id.Manager.Addr().String(), State: "does not answer", Severity: cli.Failed, Since: contact.SilentAt, Detail: contact.Error,
			Hint: "check power and network of the manager; if it is lost: on the standby: iwx-cluster-setup promote",
		}}, nil, nil
	}}
}

package queued

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/ops/node/maintenance"
	"iwx/lib/ops/status"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// alerts notifies the administrators of problems, in each way (alert.Channel) that is configured.
type alerts struct {
	*daemonBase
	pause *atomic.Bool // true during a switch, which stops services on purpose
	spec  func() alert.Spec
	every time.Duration // instead of alertEvery
	rule  alert.Rule    // without its times, which spec has
	find  func(context.Context) (conditions []condition.Condition, drained func(node string) bool, err error)

	memory map[string]alert.Memory // by way; nil until it is read. From then on, its times do not follow the clock
	saved  bool
	next   map[string]time.Time     // by way: the earliest next try after a failure
	tries  map[string]*wait.Backoff // by way
}

// Times of alerts.
const (
	alertEvery  = 30 * time.Second // looks for problems; more often if changes are told sooner
	alertAgain  = time.Minute      // after a failure: a command may have told somebody before it failed
	alertSeldom = 15 * time.Minute
)

// run calls sendDue at intervals until ctx ends, except during a switch.
func (a *alerts) run(ctx context.Context) error {
	var config *conf.Config
	for {
		if latest := a.config.Load(); latest != config { // with new settings, retry failed ways at once
			config, a.next, a.tries = latest, map[string]time.Time{}, map[string]*wait.Backoff{}
		}
		took, spec := wait.Stopwatch(), a.spec()
		if !a.pause.Load() {
			_ = a.tryLogged(ctx, "cannot check for problems to report", func(ctx context.Context) error { return a.sendDue(ctx, &spec) })
		}
		every := cmp.Or(a.every, alertEvery)
		if spec.Delay > 0 {
			every = min(every, spec.Delay/2)
		}
		if wait.Sleep(ctx, wait.PollInterval(every, took())) != nil {
			return nil
		}
	}
}

// sendDue finds the present problems, and sends the messages that are due in each way of spec. It saves what
// was sent, so that the next daemon does not repeat it.
func (a *alerts) sendDue(ctx context.Context, spec *alert.Spec) (err error) {
	if a.memory == nil {
		if a.memory, err = a.Store.Alerts(ctx); err != nil {
			return err
		}
		a.saved = true
	}
	ways := spec.Channels()
	var conditions []condition.Condition
	var drained func(string) bool
	if len(ways) > 0 {
		if conditions, drained, err = a.find(ctx); err != nil {
			return err
		}
		if a.rule.Silences, err = a.Store.Silences(ctx, a.ctx.Now()); err != nil {
			return err
		}
	}
	present := map[string]alert.Memory{}
	a.rule.Delay, a.rule.Repeat = spec.Delay, spec.Repeat
	for _, way := range ways {
		// Do not report the failure of a way through that way: if the message arrives, it works.
		others := slices.DeleteFunc(slices.Clone(conditions), func(c condition.Condition) bool { return c.Kind == condition.KindAlert && c.Item == way.Name })
		memory := a.memory[way.Name]
		var news []alert.News
		memory.Told, news = alert.Next(memory.Told, alert.Problems(others, a.Identity.Name, drained), a.rule, a.ctx.Now())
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

// send sends news in one way, and records the success or the error in memory. After an error, it sets the
// time of the next try.
func (a *alerts) send(ctx context.Context, way alert.Channel, memory *alert.Memory, news []alert.News) {
	m := alert.Write(a.Identity.ClusterName, a.Identity.Name, news, a.ctx.Now())
	m.Relays = status.AlertRelays(ctx, a.Server)
	err := way.Send(ctx, &m)
	if err != nil && ctx.Err() != nil {
		return // the next daemon sends it
	}
	if err == nil {
		a.log.Info("sent an alert", "way", way.Name, "subject", m.Subject)
		alert.Say(memory.Told, news, a.ctx.Now())
		memory.Error, memory.Hint, memory.FailedAt = "", "", time.Time{}
		delete(a.tries, way.Name)
		return
	}
	a.log.Error("cannot send an alert", "way", way.Name, "subject", m.Subject, "error", err)
	if memory.Error == "" {
		memory.FailedAt = a.ctx.Now()
	}
	memory.Error, memory.Hint = fault.Message(err), fault.HintOf(err)
	if a.tries[way.Name] == nil {
		a.tries[way.Name] = &wait.Backoff{First: alertAgain, Max: alertSeldom}
	}
	a.next[way.Name] = a.ctx.Now().Add(a.tries[way.Name].Failed(0))
}

// alerts returns the alerts of the manager, which report the problems that the status pages show.
func (m *managerDaemon) alerts() *alerts {
	return &alerts{daemonBase: m.daemonBase, pause: &m.switching, find: m.conditions, spec: func() alert.Spec { return alert.Spec(m.config.Load().Alert) }}
}

// conditions returns the conditions that the status pages of iwx-cluster-setup and iwx-lb show. drained
// reports whether the node of a name is drained for all services.
func (m *managerDaemon) conditions(ctx context.Context) (list []condition.Condition, drained func(string) bool, err error) {
	if _, list, err = status.Conditions(ctx, m.current()); err != nil {
		return nil, nil, err
	}
	list = append(list, m.databaseConditions(ctx)...)
	list = slices.DeleteFunc(list, maintenance.Read(m.Paths).Explains)
	balancing, err := m.Store.Balancing(ctx)
	isDrained := map[string]bool{}
	for _, n := range m.rules.Members() {
		isDrained[n.Name] = slices.ContainsFunc(balancing.Drains, func(d lb.Drain) bool { return d.Server == n.ID && d.Service == "" })
	}
	return list, func(node string) bool { return isDrained[node] }, err
}

// alerts returns the alerts of a node. Their only problems are a manager that does not answer, and an automatic failover
// that is refused. They send nothing unless the manager has put the settings for alerts into this node's profile. Earlier
// interruptions, such as restarts and switchovers, must not silence the alert for a real loss.
func (n *nodeDaemon) alerts() *alerts {
	spec := func() alert.Spec {
		spec := alert.Of(n.keeper.Desired())
		spec.Delay -= spec.Delay / 6 // a node needs up to 25 s to notice a power cut
		if n.sentry.current().Decision.State == failover.Refused {
			spec.Delay = 0
		}
		return spec
	}
	return &alerts{daemonBase: n.daemonBase, pause: &atomic.Bool{}, spec: spec, every: checkOften, rule: alert.Rule{Each: true}, find: n.conditions}
}

// conditions returns the problems that a node reports itself.
func (n *nodeDaemon) conditions(ctx context.Context) (list []condition.Condition, drained func(string) bool, err error) {
	decision := n.sentry.current().Decision
	health := n.sentry.health() // A broken manager adds the refusal to its own alert, unless it cannot record reports.
	if decision.State == failover.Refused && (!n.sentry.view().Answers || health.ReadOnly) {
		list = append(list, condition.Condition{Kind: condition.KindFailover, State: string(decision.State), Severity: condition.Failed, Detail: decision.Reason, Hint: decision.Hint})
	}
	contact, err := n.Store.Contact(ctx)
	if err != nil || contact.SilentAt.IsZero() || n.sentry.view().Away > 0 {
		return list, nil, err
	}
	id, err := n.Store.Identity(ctx)
	if err != nil {
		return nil, nil, err
	}
	silent := condition.Condition{
		Kind: condition.KindManager, Node: id.Manager.Addr().String(), State: "does not answer", Severity: condition.Failed, Since: contact.SilentAt, Detail: contact.Error,
		Hint: "check the manager's power and network; if it is lost, run on the standby: iwx-standby promote",
	}
	if decision.State == failover.Waiting || decision.State == failover.Paused {
		silent.Detail += "; automatic failover is " + string(decision.State) + ": " + decision.Reason
	}
	return append(list, silent), nil, nil
}

package status

import (
	"cmp"
	"context"
	"log/slog"
	"reflect"
	"slices"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/ops/alertmail"
	"iwx/lib/site/job"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// Alerter notifies the administrators of problems, in each way (alert.Channel) that is configured.
type Alerter struct {
	Server *local.Server
	Log    *slog.Logger
	Paused func() bool // optional
	Spec   func() alert.Spec
	Every  time.Duration // the default is alertEvery
	Rule   alert.Rule    // its times are taken from Spec
	Find   func(context.Context) (*alert.Situation, error)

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

// Run looks for problems and reports them, until ctx ends.
func (a *Alerter) Run(ctx context.Context) error {
	var config *conf.Config
	for {
		if latest := a.Server.LatestConfig(); latest != config { // with new settings, retry failed ways at once
			config, a.next, a.tries = latest, map[string]time.Time{}, map[string]*wait.Backoff{}
		}
		took, spec := wait.Stopwatch(), a.Spec()
		if !a.isPaused() {
			_ = daemon.Round(ctx, a.Log, "cannot check for problems to report", func(ctx context.Context) error { return a.sendDue(ctx, &spec) })
		}
		every := cmp.Or(a.Every, alertEvery)
		if spec.Delay > 0 {
			every = min(every, spec.Delay/2)
		}
		if wait.Sleep(ctx, wait.PollInterval(every, took())) != nil {
			return nil
		}
	}
}

func (a *Alerter) isPaused() bool { return a.Paused != nil && a.Paused() }

// sendDue finds the present problems, and sends the messages that are due in each way of spec. It saves what
// was sent, so that the next daemon does not repeat it.
func (a *Alerter) sendDue(ctx context.Context, spec *alert.Spec) (err error) {
	if a.memory == nil {
		a.loadMemory(ctx)
	}
	ways := spec.Channels()
	var found *alert.Situation
	if len(ways) > 0 {
		if found, err = a.Find(ctx); err != nil {
			return err
		}
		if a.isPaused() {
			return nil // The pause began during the checks, so they may have seen what it is meant to hide.
		}
		a.Rule.Silences, _ = a.Server.Store.Silences(ctx, a.Server.Now()) // If they cannot be read, no server is silenced.
	}
	present := map[string]alert.Memory{}
	a.Rule.Delay, a.Rule.Repeat = spec.Delay, spec.Repeat
	for _, way := range ways {
		// Do not report the failure of a way through that way: if the message arrives, it works.
		situation := *found
		situation.Conditions = slices.DeleteFunc(slices.Clone(found.Conditions), func(c condition.Condition) bool {
			return c.Kind == condition.KindAlert && c.Item == way.Name
		})
		memory := a.memory[way.Name]
		alertmail.Follow(ctx, a.Server, spec, &memory)
		alertmail.ForgetRefusal(a.Server, &memory)
		var news []alert.News
		memory.Told, news = alert.Next(memory.Told, alert.Incidents(&situation), a.Rule, a.Server.Now())
		if len(news) > 0 && !a.Server.Now().Before(a.next[way.Name]) {
			a.send(ctx, way, &memory, &situation, news)
		}
		present[way.Name] = memory
	}
	a.saved = a.saved && reflect.DeepEqual(present, a.memory)
	a.memory = present
	if a.saved {
		return nil
	}
	err = a.Server.Store.SaveAlerts(context.WithoutCancel(ctx), present) // also if the daemon ends: else the next one repeats it
	a.saved = err == nil
	return err
}

// loadMemory reads what earlier daemons have sent. If the state is damaged, an alert may be repeated, but it is still sent.
func (a *Alerter) loadMemory(ctx context.Context) {
	memory, err := a.Server.Store.Alerts(ctx)
	if err != nil {
		a.Log.Error("cannot read which alerts were sent", "error", err)
		memory = map[string]alert.Memory{}
	}
	boot := a.Server.Now().Add(-job.Clock())
	for _, ofWay := range memory {
		ofWay.ForgetUnreported(boot)
	}
	a.memory, a.saved = memory, true
}

// send sends news in one way, and records the success or the error in memory. After an error, it sets the
// time of the next try.
func (a *Alerter) send(ctx context.Context, way alert.Channel, memory *alert.Memory, situation *alert.Situation, news []alert.News) {
	m := alert.Write(a.Server.Identity.ClusterName, a.Server.Identity.Name, situation, news, a.Server.Now())
	m.Relays = AlertRelays(ctx, a.Server)
	handedOver := a.Server.Now()
	err := way.Send(ctx, &m)
	if err != nil && ctx.Err() != nil {
		return // the next daemon sends it
	}
	if err == nil {
		a.Log.Info("sent an alert", "way", way.Name, "subject", m.Subject)
		alert.Say(memory.Told, news, a.Server.Now())
		memory.Error, memory.Hint, memory.FailedAt = "", "", time.Time{}
		if way.Queues && memory.QueuedAt.IsZero() {
			memory.QueuedAt = handedOver
		}
		delete(a.tries, way.Name)
		return
	}
	a.Log.Error("cannot send an alert", "way", way.Name, "subject", m.Subject, "error", err)
	if memory.Error == "" {
		memory.FailedAt = a.Server.Now()
	}
	memory.Error, memory.Hint = fault.Message(err), fault.HintOf(err)
	if a.tries[way.Name] == nil {
		a.tries[way.Name] = &wait.Backoff{First: alertAgain, Max: alertSeldom}
	}
	a.next[way.Name] = a.Server.Now().Add(a.tries[way.Name].Failed(0))
}

// ManagerAlerter reports the problems that the status pages show. It pauses during a switchover, which stops services
// on purpose.
func ManagerAlerter(s *local.Server, log *slog.Logger, members func() []cluster.Registration, switching func() bool) *Alerter {
	watch := &clusterWatch{server: s, members: members}
	return &Alerter{
		Server: s, Log: log, Paused: switching, Spec: func() alert.Spec { return alert.Spec(s.LatestConfig().Alert) },
		Find: watch.situation,
	}
}

// SitesAreUp reports whether this manager's checks show that visitors are served. It is false if they cannot tell.
func SitesAreUp(ctx context.Context, s *local.Server) bool {
	status, err := Inspect(ctx, s)
	situation := alert.Situation{Conditions: status.All(), Manager: s.Identity.Name}
	return err == nil && situation.SitesAreUp()
}

package handover

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/ops/status"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/command"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// ResumeTakeover continues an automatic failover that a reboot has interrupted. It fails until a promotion has mounted
// the shares: this daemon would export empty ones, and have mail delivered where the mount then hides it.
func ResumeTakeover(ctx context.Context, s *local.Server) error {
	if s.Sandboxed() {
		return nil
	}
	if attempt, _ := takeover.ReadAttempt(s); attempt != nil {
		_ = systemd.Do(ctx, "start --no-block", takeover.FailoverUnit)
	}
	return takeover.CheckMounted(ctx, s)
}

// Promoting reports whether the promotion that has made this server the manager is unfinished.
func Promoting(ctx context.Context, s *local.Server) bool {
	stored, _ := s.Store.Takeover(ctx)
	return stored != nil && stored.Node != "" && takeover.Phase(stored.Phase) != takeover.Done
}

// bootWait is how long a manager without automatic failover looks for a successor, which may be booting too.
const bootWait = 10 * time.Second

// AwaitClearance returns when this manager may serve, or has found its successor. It waits only once per boot.
func (l *Lookout) AwaitClearance(ctx context.Context, watchdog *daemon.Watchdog) error {
	ctx, cancel := context.WithCancel(ctx)
	var helpers sync.WaitGroup
	waiting, took := failover.Saved{}, wait.Stopwatch()
	err := wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
		if err := l.checkReplaced(ctx); err != nil || l.Rules.Successor() != nil || l.Server.IsCleared() {
			return true, err
		}
		if standby, err := l.Server.Store.Standby(ctx); err != nil || standby.Node == "" {
			return true, err
		}
		c, err := l.Role.Profiles.LastOrLoad()
		if err != nil || !c.HasStandby() {
			return true, err
		}
		reason := ""
		if spec := c.ManagerFailover(); spec.Armed() {
			reason = failover.AskToServe(spec.Caller(ctx))
		} else if took() < bootWait {
			reason = "it is checking whether the standby has replaced it"
		}
		if reason == "" {
			return true, nil
		}
		if waiting.Decision.State == "" {
			daemon.Ready() // the boot must not wait
			for _, run := range []func(context.Context) error{watchdog.Member().Run, l.bootAlerts().Run} {
				helpers.Go(func() { _ = panics.Catch(func() error { return run(ctx) }) })
			}
		}
		if reason = "this manager is not serving yet: " + reason; reason != waiting.Decision.Reason {
			const hint = "start the standby; or, if you are sure that it has not taken over: iwx-standby failover override"
			waiting.Decision = failover.Decision{State: failover.Waiting, Problem: failover.Problem{Reason: reason, Hint: hint}}
			l.Log.Warn(reason, "remedy", hint)
			daemon.Status(reason)
		}
		if l.Role.delayClients(ctx, vip.Hold, time.Minute) == nil && !l.Server.Sandboxed() { // the quorum IP may be configured statically
			_ = vip.DelayFiles(ctx, command.Run, time.Minute, l.Server.Identity.Address)
		}
		return false, waiting.Write(l.Server.Run)
	})
	if err == nil && l.Rules.Successor() == nil && waiting.Decision.State != "" && !l.Server.Sandboxed() {
		vip.Release(ctx, command.Run)
	}
	cancel()
	helpers.Wait()
	_ = failover.Saved{}.Write(l.Server.Run)
	return err
}

// bootAlerts reports only that this manager is waiting. Whatever else does not work yet follows from that.
func (l *Lookout) bootAlerts() *status.Alerter {
	a := status.ManagerAlerter(l.Server, l.Log, l.Rules.Members, l.Role.Switching)
	findAll := a.Find
	a.Rule.Partial, a.Find = true, func(ctx context.Context) (*alert.Situation, error) {
		situation, err := findAll(ctx)
		if err != nil {
			return nil, err
		}
		situation.Conditions = slices.DeleteFunc(situation.Conditions, func(c condition.Condition) bool {
			return c.Kind != condition.KindManager || c.State != string(failover.Waiting)
		})
		return situation, nil
	}
	return a
}

// Announcer tells the standby and the witness about the manager's reboots, so that they do not start a failover.
type Announcer struct {
	Sandboxed bool
	Log       *slog.Logger
	Keeper    *converge.Keeper
}

// Run announces that this manager is back. If ctx ends because the server is shutting down, it announces that too.
func (a *Announcer) Run(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, failover.Shutdown)
	defer cancel()
	_ = wait.Until(limited, wait.Every(2*time.Second), func() (bool, error) { return a.announce(limited, failover.Back), nil })
	<-ctx.Done()
	if spec := failover.Of(a.Keeper.Desired()); !spec.Armed() || a.Sandboxed {
		return nil
	}
	ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), 8*time.Second)
	defer cancel()
	if state, _ := command.Run(ctx, "systemctl", "is-system-running"); string(state) == "stopping\n" {
		a.Log.Info("announcing the shutdown to the standby and the witness", "received", a.announce(ctx, failover.Leave))
	}
	return nil
}

// announce sends a request to the standby and the witness, and reports whether both have received it.
func (a *Announcer) announce(ctx context.Context, request failover.Request) bool {
	spec, all := failover.Of(a.Keeper.Desired()), true
	for _, role := range []failover.Role{failover.Standby, failover.Witness} {
		if spec.Armed() {
			_, err := spec.Call(ctx, role, request)
			all = all && err == nil
		}
	}
	return all
}

package handover

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/ops/status"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/atomicfile"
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

// bootWait is how long a manager looks for a successor if it cannot expect an answer from its standby.
const bootWait = 10 * time.Second

const overrideHint = "start the standby; or, if you are sure that it has not taken over: iwx-standby failover override"

// AwaitClearance returns when this manager may serve, or has found its successor. It waits only once per boot.
func (l *Lookout) AwaitClearance(ctx context.Context, watchdog *daemon.Watchdog) error {
	ctx, cancel := context.WithCancel(ctx)
	var helpers sync.WaitGroup
	waiting, took, isOnConsole := failover.Saved{}, wait.Stopwatch(), false
	err := wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
		reason, err := l.reasonToWait(ctx, took())
		if err != nil || reason == "" {
			return true, err
		}
		if waiting.Decision.State == "" {
			l.Role.holdCrontabs(ctx) // cron(8) starts once this daemon is ready
			daemon.Ready()           // the boot must not wait
			for _, run := range []func(context.Context) error{watchdog.Member().Run, l.bootAlerts().Run} {
				helpers.Go(func() { _ = panics.Catch(func() error { return run(ctx) }) })
			}
		}
		if reason = "this manager is not serving yet: " + reason; reason != waiting.Decision.Reason {
			waiting.Decision = failover.Decision{State: failover.Waiting, Problem: failover.Problem{Reason: reason, Hint: overrideHint}}
			l.Log.Warn(reason, "remedy", overrideHint)
			daemon.Status(reason + "; " + overrideHint)
		}
		if !isOnConsole && took() > 2*bootWait { // By then, the messages of the boot no longer scroll it away.
			isOnConsole = true
			l.tellConsole(reason)
		}
		if l.Role.delayClients(ctx, vip.Hold, time.Minute) == nil && !l.Server.Sandboxed() { // the quorum IP may be configured statically
			_ = vip.DelayFiles(ctx, command.Run, time.Minute, l.Server.Identity.Address)
		}
		_ = l.Server.Board.Adopt() // The status says that this manager waits, whatever becomes of the board.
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

// reasonToWait returns why this manager must not serve yet, or "" if it may, or has been replaced.
func (l *Lookout) reasonToWait(ctx context.Context, waited time.Duration) (string, error) {
	if err := l.checkReplaced(ctx); err != nil || l.Rules.Successor() != nil || l.Server.IsCleared() {
		return "", err
	}
	node, err := l.standbyNode(ctx)
	if err != nil || node == nil {
		return "", err
	}
	c, err := l.Role.Profiles.LastOrLoad()
	if err != nil {
		return "", err
	}
	if spec := c.ManagerFailover(); spec.Armed() {
		return failover.AskToServe(spec.Caller(ctx)), nil
	}
	if standby.Confirm(ctx, l.apiOf(node), node.ID, l.Rules.Signer.CA.Cert, l.Server.Now()) == nil {
		return "", nil
	}
	if !atomicfile.IsMissing(l.Server.StandbySeen) {
		return "the standby " + node.Name + " has not confirmed that it has not taken over", nil
	}
	if waited < bootWait {
		return "it is checking whether the standby has replaced it", nil
	}
	return "", nil
}

// tellConsole writes why this manager waits to the console, where somebody who looks for the cause of the outage sees it.
func (l *Lookout) tellConsole(reason string) {
	console, err := os.OpenFile(filepath.Join("/", l.Server.Root, "dev/console"), os.O_WRONLY|syscall.O_NOCTTY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return // Containers may have none.
	}
	defer console.Close()
	fmt.Fprintf(console, "\r\niwx-queued: %s\r\nhint: %s\r\n", reason, overrideHint)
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

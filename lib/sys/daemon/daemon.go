// Package daemon connects a long-running tool of the suite to the system: readiness, reloads
// and the watchdog of systemd, a lock for one instance per server, a socket that wakes the
// daemon, and its log.
//
// A daemon stays in the foreground and logs to stderr. It consists of members, which Run starts
// and ends together. Without systemd it works too, and nobody gets its
// notifications.
//
// The protocols are those of sd_notify(3), sd_watchdog_enabled(3) and sd-daemon(3).
package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Member is a part of a daemon that runs beside the others.
type Member struct {
	Name string // for errors: "api", "replay"

	// Run works until ctx is done. An error that is not ctx's own ends the
	// whole daemon; nil ends only this member.
	Run func(ctx context.Context) error
}

// Run runs the members and waits for all of them. The first that fails cancels the others.
// When the daemon begins to end, Run notifies the service manager. It returns the failures,
// each with its member's name, or nil if the members ended by themselves or with ctx.
//
// A member that panics has failed: its data may be in any state, and a restarted daemon
// starts from scratch. No failure has the exit code of wrong usage or configuration: the
// daemon had started with its configuration, and needs a restart.
func Run(ctx context.Context, log *slog.Logger, members ...Member) error {
	return RunWithin(ctx, log, wait.Long, members...)
}

// RunWithin runs the members concurrently, and returns their joined errors. The first failure cancels the
// others. Once ctx has ended, it waits at most grace and then abandons the remaining members, which may
// hang in the kernel. Use it for a daemon that is safe to kill at any moment.
func RunWithin(ctx context.Context, log *slog.Logger, grace time.Duration, members ...Member) error {
	stopped := ctx.Done()
	ctx, cancel := context.WithCancel(ctx)
	notifyStop := sync.OnceFunc(func() { notify("STOPPING=1") })
	defer notifyStop()
	defer cancel()
	type end struct {
		name string
		err  error
	}
	ends := make(chan end, len(members))
	var running []string
	for _, m := range members {
		running = append(running, m.Name)
		go func() {
			ends <- end{m.Name, panics.Try(log, "member "+m.Name+" of the daemon", func() error { return m.Run(ctx) })}
		}()
	}
	var errs []error
	var late <-chan time.Time
	for len(running) > 0 {
		select {
		case e := <-ends:
			i := slices.Index(running, e.name)
			running = slices.Delete(running, i, i+1)
			if e.err != nil && (ctx.Err() == nil || !errors.Is(e.err, ctx.Err())) {
				errs = append(errs, restartable(fmt.Errorf("%s: %w", e.name, e.err)))
				cancel()
				notifyStop()
			}
		case <-stopped:
			notifyStop()
			stopped, late = nil, time.After(grace)
		case <-late:
			log.Warn("exiting without waiting for hung tasks; storage may be unresponsive", "parts", strings.Join(running, ", "))
			running = nil
		}
	}
	return errors.Join(errs...)
}

// StartError returns an error that keeps a daemon from starting, with the exit code that
// says whether a restart may help. For a problem in the settings, which stays until they are
// edited, the code is [fault.Config]. It is never [fault.Usage]. StartError of nil is nil.
func StartError(err error) error {
	if _, ok := errors.AsType[conf.Problems](err); ok {
		return fault.WithCode(err, fault.Config)
	}
	return restartable(err)
}

// restartable replaces the exit code of wrong usage, after which systemd does not restart a
// daemon.
func restartable(err error) error {
	if fault.CodeOf(err) == fault.Usage {
		return fault.WithCode(err, fault.Failed)
	}
	return err
}

// Reloader returns a member that calls reload on each SIGHUP, one at a time. It catches the
// signal from this call on, not only once the member runs, since the default effect ends the
// process. It logs an error of reload, and the daemon continues with its old settings.
func Reloader(log *slog.Logger, reload func(ctx context.Context) error) Member {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	return Member{Name: "reload", Run: func(ctx context.Context) error {
		defer signal.Stop(signals)
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-signals:
			}
			Reloading()
			err := panics.Try(log, "settings reload", func() error { return reload(ctx) })
			if err != nil {
				log.Error("settings not reloaded, keeping the old ones", "error", err)
			} else {
				log.Info("settings reloaded")
			}
			Ready()
		}
	}}
}

package daemon

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"iwx/lib/sys/wait"
)

// notify sends a state to the service manager. It ignores errors: without a service manager
// the work goes on, and with one a missing state leads to a timeout there.
func notify(state string) { _, _ = daemon.SdNotify(false, state) }

// Ready reports that the daemon serves, after its start and after a reload.
func Ready() { notify(daemon.SdNotifyReady) }

// Reloading reports that the daemon reads its settings again. Ready must follow.
func Reloading() { notify(daemon.SdNotifyReloading) }

// Status sets the line that systemctl status shows. A newline would begin the
// next assignment of the protocol and is replaced.
func Status(text string) { notify("STATUS=" + strings.ReplaceAll(text, "\n", " ")) }

// Watchdog reports to the service manager that the daemon is alive, as long as all its
// workers are. If a worker is stuck, the reports stop and systemd restarts the daemon. Make
// it with NewWatchdog.
type Watchdog struct {
	log *slog.Logger
	now func() time.Time

	mu      sync.Mutex
	workers map[*Worker]bool
}

// NewWatchdog returns a watchdog without workers.
func NewWatchdog(log *slog.Logger, now func() time.Time) *Watchdog {
	return &Watchdog{log: log, now: now, workers: map[*Worker]bool{}}
}

// Worker is a loop of the daemon that the watchdog watches.
type Worker struct {
	watchdog *Watchdog
	name     string
	deadline time.Duration
	last     time.Time // guarded by watchdog.mu
}

// Worker registers a loop that will call Alive at least once in each deadline.
func (w *Watchdog) Worker(name string, deadline time.Duration) *Worker {
	w.mu.Lock()
	defer w.mu.Unlock()
	worker := &Worker{watchdog: w, name: name, deadline: deadline, last: w.now()}
	w.workers[worker] = true
	return worker
}

// Alive reports that the loop still runs. It is cheap enough for each iteration.
func (w *Worker) Alive() {
	w.watchdog.mu.Lock()
	defer w.watchdog.mu.Unlock()
	w.last = w.watchdog.now()
}

// Member returns the daemon member that pings the systemd watchdog, twice per WATCHDOG_USEC. Without that
// variable, it checks for stuck workers every 15 s.
func (w *Watchdog) Member() Member {
	return Member{Name: "watchdog", Run: func(ctx context.Context) error {
		interval, err := daemon.SdWatchdogEnabled(false)
		if err != nil {
			return err
		}
		w.run(ctx, cmp.Or(interval, 30*time.Second)/2)
		return nil
	}}
}

// run reports to the service manager while no worker is stuck, and logs which ones are.
func (w *Watchdog) run(ctx context.Context, every time.Duration) {
	logged := ""
	for {
		var stuck []string
		w.mu.Lock()
		for worker := range w.workers {
			if w.now().Sub(worker.last) > worker.deadline {
				stuck = append(stuck, worker.name)
			}
		}
		w.mu.Unlock()
		slices.Sort(stuck)
		names := strings.Join(stuck, ",")
		if names == "" {
			notify(daemon.SdNotifyWatchdog)
		} else if names != logged {
			w.log.Error("a worker is stuck", "workers", names)
		}
		logged = names
		if wait.Sleep(ctx, wait.Beat(every)) != nil {
			return
		}
	}
}

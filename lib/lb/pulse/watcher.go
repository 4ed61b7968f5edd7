package pulse

import (
	"context"
	"log/slog"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/wait"
)

const (
	readEvery   = 200 * time.Millisecond // a pulse takes some microseconds, and no packet
	reportEvery = 5 * time.Second        // even without a change, for a manager that has restarted
	urgentEvery = time.Second            // while the self-test fails, or an external balancer depends on the answer
	askEvery    = time.Second            // what to watch
	reportLimit = 2 * time.Second
)

// Watcher reads this server's pulse until its context ends, and reports changes at once.
type Watcher struct {
	Watch    func(ctx context.Context) (Watch, error)            // what to watch; called once a second
	Broken   func() map[string]string                            // returns Pulse.Broken; called once a second; may be nil
	Drained  func() (map[string]int, []string)                   // returns Pulse.Drained and Unasked; called once a second; may be nil
	Busy     func() map[string]bool                              // returns Pulse.Busy; may be nil
	SelfTest func() *health.SelfTest                             // may be nil
	Leaving  func() bool                                         // returns Pulse.Leaving; may be nil
	Report   func(ctx context.Context, pulse health.Pulse) error // gets a deadline; called by one goroutine
	Alive    func()                                              // called before and after each reading; may be nil
	Now      func() time.Time
	Log      *slog.Logger

	reader   Reader
	watch    Watch
	broken   map[string]string
	drained  map[string]int
	unasked  []string
	asked    time.Time     // when Watch was last called
	last     *health.Pulse // the last report; nil: there was none, or it failed
	took     time.Duration // of the last reading
	reported time.Time     // the last try
	tries    wait.Backoff  // failed reports
	rest     time.Duration // after the last failure
}

// Run reads the listening sockets several times a second and reports them, until ctx is done. It logs a lasting
// error only once, and logs when reports arrive again.
func (w *Watcher) Run(ctx context.Context) error {
	defer w.reader.Close()
	w.tries = wait.Backoff{First: time.Second, Max: 10 * time.Second}
	failing := "" // the error that was last logged
	for pause := time.Duration(0); wait.Sleep(ctx, pause) == nil; pause = wait.PollInterval(wait.Beat(pause), w.took) {
		if w.Alive != nil {
			w.Alive()
		}
		err := daemon.QuietRound(ctx, w.Log, "cannot report the listening sockets to the manager", w.readAndReport)
		if ctx.Err() != nil {
			return nil
		}
		switch {
		case err != nil && err.Error() != failing:
			failing = err.Error()
			w.Log.Warn("cannot report the listening sockets to the manager", "error", err)
		case err == nil && failing != "" && w.last != nil: // without w.last, no report has arrived yet
			failing = ""
			w.Log.Info("resumed reporting the listening sockets to the manager")
		}
		if w.Alive != nil {
			w.Alive()
		}
		pause = readEvery
		if w.watch.Empty() {
			pause = askEvery
		}
	}
	return nil
}

// readAndReport reads the pulse, and reports it if it has changed or the last report is old. After a failed
// report it backs off, and returns nil without reporting; w.last is nil until a report succeeds.
func (w *Watcher) readAndReport(ctx context.Context) error {
	// Refresh the list of ports and addresses to watch.
	if w.asked.IsZero() || w.Now().Sub(w.asked) >= askEvery-readEvery/2 {
		watch, err := w.Watch(ctx)
		if err != nil {
			return err
		}
		if w.watch, w.asked = watch, w.Now(); w.Broken != nil && !watch.Empty() {
			w.broken = w.Broken()
		}
		if w.Drained != nil {
			w.drained, w.unasked = w.Drained()
		}
	}
	if w.watch.Empty() {
		w.last = nil
		return nil
	}

	began := w.Now()
	pulse, err := w.reader.Read(w.watch)
	pulse.Broken, pulse.Drained, pulse.Unasked = w.broken, w.drained, w.unasked
	w.took = w.Now().Sub(began)
	if err != nil {
		return err
	}
	if w.Busy != nil {
		pulse.Busy = w.Busy()
	}
	if w.Leaving != nil {
		pulse.Leaving = w.Leaving()
	}
	every := reportEvery
	if w.SelfTest != nil {
		pulse.SelfTest = w.SelfTest()
	}
	if pulse.SelfTest.Fails() || pulse.Drained != nil {
		every = urgentEvery
	}
	since := w.Now().Sub(w.reported)
	switch {
	case w.last == nil && since < w.rest:
		return nil
	case w.last != nil && Equal(w.last, &pulse) && since < every:
		return nil
	}

	w.last = nil
	began = w.Now()
	ctx, cancel := context.WithTimeout(ctx, reportLimit)
	defer cancel()
	err = w.Report(ctx, pulse)
	w.reported = w.Now()
	if err != nil {
		w.rest = w.tries.Failed(w.reported.Sub(began))
		return err
	}
	w.tries.Reset()
	w.last, w.rest = &pulse, 0
	return nil
}

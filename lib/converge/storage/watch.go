package storage

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// checkEvery is the interval of checks, each of which starts a process for each mount.
const checkEvery = 10 * time.Second

// watchLimit is longer than ProbeLimit, since a hung mount takes its server out of the pools, with its open connections.
// On a busy server, as after a boot, just starting the probe can take seconds.
const watchLimit = 12 * time.Second

// MountsOf returns the mounts in a profile, in its order. It leaves out items that cannot be
// read, whose results have the error.
func MountsOf(doc converge.Document) []Mount {
	var list []Mount
	for _, item := range doc.Items {
		if item.Kind != KindMount {
			continue
		}
		if m, err := mountOf(item); err == nil {
			list = append(list, m)
		}
	}
	return list
}

// Watcher checks the mounts of a server while its daemon runs.
type Watcher struct {
	prober  *Prober
	mounts  func(ctx context.Context) ([]Mount, error)
	log     *slog.Logger
	changed wait.Signal
	look    wait.Signal

	// OnStale is called when a mount has to be replaced, since the server no longer knows it. It must not block.
	OnStale func()

	tries wait.Backoff // checks that found an unhealthy mount

	mu      sync.Mutex
	health  []converge.MountHealth
	epoch   uint64 // the manager's
	checked uint64 // the epoch in which the check for health began
}

// NewWatcher returns a watcher. It calls mounts before each check.
func NewWatcher(prober *Prober, mounts func(ctx context.Context) ([]Mount, error), log *slog.Logger) *Watcher {
	prober.Limit = watchLimit
	return &Watcher{prober: prober, mounts: mounts, log: log, changed: wait.NewSignal(), look: wait.NewSignal(), OnStale: func() {}, tries: wait.Backoff{First: 2 * time.Second, Max: checkEvery}}
}

// Health returns the health of the mounts, in the order of the profile.
func (w *Watcher) Health() []converge.MountHealth {
	health, _ := w.Checked()
	return health
}

// Changed receives when Health has changed.
func (w *Watcher) Changed() <-chan struct{} { return w.changed }

// SetEpoch notes the manager's epoch. In a new one, another server may export the shares, so Run checks the mounts at once.
func (w *Watcher) SetEpoch(epoch uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if epoch != w.epoch {
		w.epoch = epoch
		w.look.Set()
	}
}

// Checked returns Health, and the epoch in which it was found.
func (w *Watcher) Checked() (health []converge.MountHealth, epoch uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.health), w.checked
}

// Run checks the mounts until ctx is done.
func (w *Watcher) Run(ctx context.Context) error {
	for {
		pause := w.Once(ctx)
		if pause == checkEvery {
			pause = wait.Beat(pause)
		}
		if _, ended := wait.For(ctx, w.look, pause); ended != nil {
			return nil
		}
	}
}

// Once checks the mounts once, and returns the time until the next check, which is shorter while a mount is
// not healthy. It is not safe for concurrent use.
func (w *Watcher) Once(ctx context.Context) time.Duration {
	var mounts []Mount
	err := daemon.Round(ctx, w.log, "cannot check the mounts", func(ctx context.Context) (err error) {
		mounts, err = w.mounts(ctx)
		return err
	})
	if err != nil {
		return checkEvery
	}
	w.mu.Lock()
	began, epoch := w.prober.Now(), w.epoch
	w.mu.Unlock()
	var found []converge.MountHealth
	if panics.Try(w.log, "mount check", func() error { found = w.prober.Check(ctx, mounts); return nil }) != nil {
		return checkEvery
	}
	if ctx.Err() != nil {
		return checkEvery // the probes were cancelled
	}
	if w.set(found, epoch) {
		w.tries.Reset() // it may soon change again
		if slices.ContainsFunc(found, converge.MountHealth.Stale) {
			w.OnStale()
		}
	}
	took := min(w.prober.Now().Sub(began), ProbeLimit) // Waiting for a dead server is no work that calls for a rest.
	if converge.WorstMount(found) != nil {
		return w.tries.Failed(took)
	}
	w.tries.Reset()
	return wait.PollInterval(checkEvery, took)
}

// set stores the results, logs what has changed, and reports whether anything has.
func (w *Watcher) set(found []converge.MountHealth, epoch uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Equal(found, w.health) && (epoch == w.checked || len(found) == 0) {
		return false
	}
	for _, h := range found {
		if slices.Contains(w.health, h) {
			continue
		}
		if h.State == converge.MountOK {
			w.log.Info("a mount is healthy", "path", h.Path)
		} else {
			w.log.Warn("a mount is not healthy", "path", h.Path, "word", h.State, "error", h.Error)
		}
	}
	w.health, w.checked = found, epoch
	w.changed.Set()
	return true
}

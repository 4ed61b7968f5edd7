package replay

import (
	"context"
	"log/slog"
	"net/netip"
	"reflect"
	"sync/atomic"
	"time"

	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// FactWatcher follows a node's addresses, host name and system release. It implements Facts.
type FactWatcher struct {
	root  string
	given []netip.Addr // the address that was given at setup, if any; see host.Read
	log   *slog.Logger

	changed wait.Signal
	latest  atomic.Pointer[host.Facts]
	failed  string // the last logged error
}

// WatchFacts reads the facts for the first time. address is the one that was given at setup, if any.
func WatchFacts(root string, address netip.Addr, log *slog.Logger) *FactWatcher {
	f := &FactWatcher{root: root, log: log, changed: wait.NewSignal()}
	if address.IsValid() {
		f.given = []netip.Addr{address}
	}
	_ = f.read() // Run tries again, and reports the error.
	return f
}

// Facts implements Facts.
func (f *FactWatcher) Facts() *host.Facts { return f.latest.Load() }

// Changed implements Facts.
func (f *FactWatcher) Changed() <-chan struct{} { return f.changed }

// read reads the facts about this server, and sets f.changed if they differ from the last ones. It leaves out
// users and services, which only a join needs. It logs each error once.
func (f *FactWatcher) read() error {
	read, err := host.Read(f.root, f.given...)
	if err != nil {
		if err.Error() != f.failed {
			f.failed = err.Error()
			f.log.Warn(factsFailure, "error", err)
		}
		return err
	}
	f.failed = ""
	read.Users, read.Services = nil, nil
	if !reflect.DeepEqual(f.latest.Load(), &read) {
		f.latest.Store(&read)
		f.changed.Set()
	}
	return nil
}

const factsFailure = "cannot read this server's system information"

// Run looks for changes until ctx ends.
func (f *FactWatcher) Run(ctx context.Context) error {
	for wait.Sleep(ctx, wait.Beat(10*time.Second)) == nil {
		_ = daemon.QuietRound(ctx, f.log, factsFailure, func(context.Context) error { return f.read() })
	}
	return nil
}

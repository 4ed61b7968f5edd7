package vip

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Watcher notices when a virtual address or its interface disappears: networkd and
// NetworkManager delete addresses that they do not know.
type Watcher struct {
	Wanted    func(ctx context.Context) ([]netip.Addr, error) // the addresses that this server should hold
	OnMissing func()                                          // called when one is missing; must not block
	Log       *slog.Logger
}

const settleFor = 20 * time.Millisecond // after a change, for others that come with it

// Run watches until ctx is done. If it cannot listen to the kernel, it logs that and tries
// again.
func (w *Watcher) Run(ctx context.Context) error {
	tries := wait.Backoff{First: 5 * time.Second, Max: 30 * time.Second}
	for {
		_ = daemon.Round(ctx, w.Log, "cannot watch for address changes", func(ctx context.Context) error {
			return w.listen(ctx, tries.Reset)
		})
		if wait.Sleep(ctx, tries.Failed(0)) != nil {
			return nil
		}
	}
}

// listen checks the addresses at once, and then whenever the kernel reports a change. It calls
// received for each report. It fails if the kernel had to drop a report because this process was
// too slow.
func (w *Watcher) listen(ctx context.Context, received func()) error {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{
		// A bit for each group, rtnetlink(7).
		Groups: 1<<(unix.RTNLGRP_LINK-1) | 1<<(unix.RTNLGRP_IPV4_IFADDR-1) | 1<<(unix.RTNLGRP_IPV6_IFADDR-1),
	})
	if err != nil {
		return fmt.Errorf("rtnetlink: %w", err)
	}
	defer conn.Close() // which ends the goroutine too
	changed := wait.NewSignal()
	ended := panics.Start(func() error {
		for {
			if _, err := conn.Receive(); err != nil {
				return err
			}
			changed.Set()
		}
	})
	for {
		if err := w.check(ctx); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-ended:
			return fmt.Errorf("rtnetlink: %w", err)
		case <-changed:
			received()
		}
		if wait.Sleep(ctx, settleFor) != nil {
			return ctx.Err()
		}
	}
}

// check calls OnMissing if one of the addresses is missing.
func (w *Watcher) check(ctx context.Context) error {
	wanted, err := w.Wanted(ctx)
	if err != nil || len(wanted) == 0 {
		return err
	}
	here, err := host.Addresses()
	if err != nil {
		return err
	}
	for _, addr := range wanted {
		if _, held := (host.Facts{Addresses: here}).Find(addr); !held {
			w.OnMissing()
			return nil
		}
	}
	return nil
}

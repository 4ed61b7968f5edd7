package relayhost

import (
	"context"
	"errors"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"iwx/lib/converge"
	"iwx/lib/lb/relay"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// settleFor is the wait after a change of the kernel's rules, for others that come with it.
const settleFor = 20 * time.Millisecond

// Watch restores the relay's rules as soon as another program deletes them, as a reload of nftables.service does. items
// returns the server's profile. It runs until ctx ends, and fails if it cannot listen to the kernel.
func Watch(ctx context.Context, items func() []converge.Item) error {
	changed := wait.NewSignal()
	groups := map[int]uint32{ // a bit for each group
		unix.NETLINK_NETFILTER: 1 << (unix.NFNLGRP_NFTABLES - 1),
		unix.NETLINK_ROUTE:     1<<(unix.RTNLGRP_IPV4_RULE-1) | 1<<(unix.RTNLGRP_IPV6_RULE-1) | 1<<(unix.RTNLGRP_LINK-1),
	}
	for family, bits := range groups {
		conn, err := netlink.Dial(family, &netlink.Config{Groups: bits})
		if err != nil {
			return err
		}
		defer conn.Close() // This ends the goroutine too.
		panics.Start(func() error { return signalReports(conn, changed) })
	}
	for {
		if _, err := wait.For(ctx, changed, wait.Long); err != nil {
			return nil
		}
		if wait.Sleep(ctx, settleFor) != nil {
			return nil
		}
		if spec := converge.SpecOf[relay.Spec](items(), relay.Kind); spec.Addr.IsValid() {
			_ = prepare(ctx, spec) // The next check of the profile reports an error.
		}
	}
}

// signalReports sets a signal for each report of the kernel, also for those that it had to drop.
func signalReports(conn *netlink.Conn, changed wait.Signal) error {
	for {
		_, err := conn.Receive()
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return err
		}
		changed.Set()
	}
}

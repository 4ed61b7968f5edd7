package firewall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// restFor is the pause after each repair, so that a program which changes rules all the time costs little.
const restFor = 20 * time.Millisecond

// Watch calls Repair whenever the kernel reports a change of its tables, routing rules, routes or links, and then calls
// changed. It runs until ctx ends, and fails if it cannot listen to the kernel or repair a table. Call it again then.
func Watch(ctx context.Context, log *slog.Logger, changed func(context.Context)) error {
	if err := markUnusedTables(ctx); err != nil {
		return err
	}
	groups := map[int][]int{
		unix.NETLINK_NETFILTER: {unix.NFNLGRP_NFTABLES},
		unix.NETLINK_ROUTE: {
			unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV6_RULE, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_LINK,
		},
	}
	var conns []*netlink.Conn
	for family, numbers := range groups {
		var bits uint32
		for _, number := range numbers {
			bits |= 1 << (number - 1)
		}
		conn, err := netlink.Dial(family, &netlink.Config{Groups: bits})
		if errors.Is(err, unix.EPROTONOSUPPORT) {
			continue // A kernel without nftables has no tables to lose.
		}
		if err != nil {
			return err
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	return repairOnReports(ctx, log, conns, changed)
}

// repairOnReports is the loop of Watch. It fails as soon as one of the sockets does. Closing them ends its goroutines.
func repairOnReports(ctx context.Context, log *slog.Logger, conns []*netlink.Conn, changed func(context.Context)) error {
	reported, failed := wait.NewSignal(), make(chan error, len(conns))
	for _, conn := range conns {
		go func() { failed <- panics.Catch(func() error { return signalReports(conn, reported) }) }()
	}
	for {
		repaired, err := Repair(ctx)
		if err != nil {
			return err
		}
		if repaired != nil {
			log.Warn("restored the tables of nftables that another program has changed", "tables", repaired)
		}
		changed(ctx)
		if wait.Sleep(ctx, restFor) != nil {
			return nil
		}
		select {
		case <-reported:
		case err := <-failed:
			return fmt.Errorf("listen to the kernel: %w", err)
		case <-ctx.Done():
			return nil
		}
	}
}

// signalReports sets a signal for each report of the kernel but that of a new route, also for those that it had to drop.
func signalReports(conn *netlink.Conn, reported wait.Signal) error {
	matters := func(message netlink.Message) bool { return message.Header.Type != unix.RTM_NEWROUTE }
	for {
		messages, err := conn.Receive()
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return err
		}
		if err != nil || slices.ContainsFunc(messages, matters) {
			reported.Set()
		}
	}
}

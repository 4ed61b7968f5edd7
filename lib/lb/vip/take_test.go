package vip_test

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"iwx/lib/converge"
	"iwx/lib/lb/vip"
	"iwx/lib/sys/host"
)

// asks has Take, which asks on several threads, ask in the namespace of the server. It returns how often it has asked.
func (s *server) asks() *atomic.Int32 {
	asked := &atomic.Int32{}
	s.ProbeAddress = func(ctx context.Context, link string, addr netip.Addr) (at net.HardwareAddr, err error) {
		asked.Add(1)
		s.do(func() { at, err = host.ProbeAddress(ctx, link, addr) })
		return at, err
	}
	return asked
}

func (s *server) take(ctx context.Context, items []converge.Item) (err error) {
	s.do(func() { err = s.Take(ctx, items) })
	return err
}

// TestTake: a server gets addresses as soon as the other one has given them up, and not before. Until then it may have them
// as a node does.
func TestTake(t *testing.T) {
	former, next := link(t)
	asked := next.asks()
	var items []converge.Item
	for _, addr := range both() {
		items = append(items, item(t, addr, vip.Spec{Role: vip.Announced}))
		former.apply(items[len(items)-1])
		next.apply(item(t, addr, vip.Spec{Role: vip.Hidden}))
	}
	ctx, cancel := context.WithCancel(t.Context())
	taken := make(chan error, 1)
	go func() { taken <- next.take(ctx, items) }()
	await(t, func() bool { return asked.Load() > 4 })
	cancel()
	if err := <-taken; err == nil || !strings.Contains(err.Error(), "another host, 02:00:00:00:00:01") {
		t.Errorf("both have it: %v", err)
	}

	go func() { taken <- next.take(t.Context(), items) }()
	for _, i := range slices.Backward(items) {
		former.remove(i)
	}
	must(t, <-taken)
	for _, i := range items {
		if at := former.holder(i.Name); at.String() != "02:00:00:00:00:02" {
			t.Errorf("on the link, %s has %s", at, i.Name)
		}
		next.apply(i) // as the daemon does
	}
	must(t, next.take(t.Context(), items))
}

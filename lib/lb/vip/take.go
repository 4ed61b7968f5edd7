package vip

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// freeCheck is the pause after another host has said that it has an address.
const freeCheck = 100 * time.Millisecond

// Take holds the addresses of the items, which another server gives up. Apply would ask for one after the other who has
// it, a second each, while clients wait. Take asks for all at the same time, until ctx ends, and then holds and
// announces them. Repeating it is safe.
func (a *Applier) Take(ctx context.Context, items []converge.Item) error {
	here, err := host.Addresses()
	if err != nil {
		return err
	}
	failed := make([]error, len(items))
	var asked sync.WaitGroup
	for i, item := range items {
		asked.Go(func() { failed[i] = panics.Catch(func() error { return a.awaitFree(ctx, here, item) }) })
	}
	asked.Wait()
	for _, err := range failed {
		if err != nil {
			return err
		}
	}
	free := *a
	free.Holder = func(context.Context, string, netip.Addr) (net.HardwareAddr, error) { return nil, nil }
	for _, item := range items {
		if err := free.Apply(ctx, item); err != nil {
			return err
		}
	}
	return nil
}

// awaitFree waits until no other host has the address of an item. When ctx ends, the error says who has it.
func (a *Applier) awaitFree(ctx context.Context, here []host.Address, item converge.Item) error {
	addr, err := netip.ParseAddr(item.Name)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(here, func(a host.Address) bool { return a.Addr() == addr && a.Interface != loopback }) { // a node has it on lo, hidden
		return nil
	}
	link, err := Network(here, addr)
	if err != nil {
		return err
	}
	var last net.HardwareAddr
	for {
		other, err := a.Holder(ctx, link.Interface, addr)
		switch {
		case ctx.Err() != nil && last != nil:
			return inUse(link.Interface, addr, last)
		case err != nil || other == nil:
			return err
		}
		last = other
		_ = wait.Sleep(ctx, freeCheck) // the next question fails if ctx has ended
	}
}

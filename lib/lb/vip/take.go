package vip

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// freeCheck is the pause after another host has said that it has an address.
const freeCheck = 100 * time.Millisecond

// Take takes over the addresses of the items from a server that gives them up. It waits, for all addresses in
// parallel, until no other host answers for them, and then adds and announces them. Apply would probe one
// address after the other, a second each, while clients wait. Repeating it is safe.
func (a *Applier) Take(ctx context.Context, items []converge.Item) error {
	here, err := host.Addresses()
	if err != nil {
		return err
	}
	failed := panics.Each(len(items), len(items), func(i int) error { return a.awaitFree(ctx, here, items[i]) })
	if err := cmp.Or(failed...); err != nil {
		return err
	}
	// The addresses are free now, so apply them without probing again.
	free := *a
	free.ProbeAddress = func(context.Context, string, netip.Addr) (net.HardwareAddr, error) { return nil, nil }
	for _, item := range items {
		if err := free.Apply(ctx, item); err != nil {
			return err
		}
	}
	return nil
}

// awaitFree waits until no other host answers for the address of an item; here has this server's addresses.
// If ctx ends first, the error names the host's hardware address.
func (a *Applier) awaitFree(ctx context.Context, here []host.Address, item converge.Item) error {
	addr, err := netip.ParseAddr(item.Name)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(here, func(a host.Address) bool { return a.Addr() == addr && a.Interface != loopback }) { // a node has it on lo, hidden
		return nil
	}
	link, err := Network(here, addr)
	if err != nil || !link.Prefix.Contains(addr) { // the provider decides who has a routed address
		return err
	}
	var lastHolder net.HardwareAddr
	for {
		holder, err := a.ProbeAddress(ctx, link.Interface, addr)
		switch {
		case ctx.Err() != nil && lastHolder != nil:
			return inUse(link.Interface, addr, lastHolder)
		case err != nil || holder == nil:
			return err
		}
		lastHolder = holder
		_ = wait.Sleep(ctx, freeCheck) // the next question fails if ctx has ended
	}
}

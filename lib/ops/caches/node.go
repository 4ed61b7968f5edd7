package caches

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"syscall"

	"iwx/lib/cluster/channel"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
)

// Of returns the caches in a node's profile.
func Of(items []converge.Item) []Cache {
	var entries []string
	for _, item := range items {
		if item.Kind == desired.KindCache {
			entries = append(entries, item.Name)
		}
	}
	return Parse(entries...)
}

// Appliers returns the applier of desired.KindCache.
func Appliers() []desired.Applier {
	return []desired.Applier{{Kind: desired.KindCache, Applier: applier{}}}
}

// applier only fails while the node has a cache of its own. The daemon's Forwarder does the work.
type applier struct{}

// Check implements converge.Applier.
func (a applier) Check(ctx context.Context, item converge.Item) (string, error) {
	return "", a.Apply(ctx, item)
}

// Apply implements converge.Applier.
func (applier) Apply(_ context.Context, item converge.Item) error {
	for _, cache := range Parse(item.Name) {
		owners := slices.DeleteFunc(cache.owners(), func(name string) bool { return name == "iwx-queued" })
		if cache.startsAtBoot() || slices.Contains(owners, cache.Package) {
			err := fmt.Errorf("this node runs its own %s, so port %d cannot lead to the manager's", cache.Title, cache.Port)
			return fault.Hint(err, "if nothing needs that server: systemctl disable --now %s", cache.Package)
		}
		if len(owners) > 0 {
			err := fmt.Errorf("%s uses port %d, so that cannot lead to the manager's %s", owners[0], cache.Port, cache.Title)
			return fault.Hint(err, "stop that program, or move it to another port")
		}
	}
	return nil
}

// Remove implements converge.Applier.
func (applier) Remove(context.Context, converge.Item) error { return nil }

func (c Cache) startsAtBoot() bool { return c.IsInstalled() && systemd.IsWanted("/", c.Unit()) }

func (c Cache) runsHere() bool { return slices.Contains(c.owners(), c.Package) }

// Forwarder listens at the ports of the caches in a node's profile, and passes the connections on to the manager.
type Forwarder struct {
	Lifetime context.Context // of the daemon
	Log      *slog.Logger
	Tunnel   *channel.Tunnel
	Profile  func() []converge.Item

	running map[Cache]context.CancelFunc
	open    atomic.Int32 // connections
	failing atomic.Bool  // the last connection did not reach its cache
}

// Update opens and closes ports to match the profile. It leaves a port to the node's own server, which the profile reports.
func (f *Forwarder) Update(context.Context) error {
	if f.running == nil {
		f.running = map[Cache]context.CancelFunc{}
	}
	wanted := Of(f.Profile())
	for cache, stop := range f.running {
		if !slices.Contains(wanted, cache) {
			stop()
			delete(f.running, cache)
		}
	}
	for _, cache := range wanted {
		if f.running[cache] != nil || cache.startsAtBoot() { // It may only be restarting.
			continue
		}
		listeners, err := listen(cache)
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		}
		if err != nil {
			return err
		}
		ctx, stop := context.WithCancel(f.Lifetime)
		f.running[cache] = stop
		for _, listener := range listeners {
			go panics.Catch(func() error { f.serve(ctx, cache, listener); return nil })
		}
	}
	return nil
}

// listen opens the port for both IPv4 and IPv6, or for neither: localhost must not lead to two different caches.
func listen(cache Cache) (list []net.Listener, err error) {
	for _, address := range cache.addresses() {
		listener, err := net.Listen("tcp", address.String())
		lacksAddress := errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EAFNOSUPPORT)
		if lacksAddress && address.Addr().Is6() {
			continue
		}
		if err != nil {
			for _, opened := range list {
				opened.Close()
			}
			return nil, err
		}
		list = append(list, listener)
	}
	return list, nil
}

func (f *Forwarder) serve(ctx context.Context, cache Cache, listener net.Listener) {
	for client := range sockets.Accepted(ctx, listener) {
		go panics.Try(f.Log, "forward a connection to a cache", func() error {
			defer client.Close()
			f.note(cache, f.forward(ctx, cache, client))
			return nil
		})
	}
}

func (f *Forwarder) forward(ctx context.Context, cache Cache, client net.Conn) error {
	defer f.open.Add(-1)
	if f.open.Add(1) > channel.TunnelCalls {
		return fmt.Errorf("this node already has %d connections to caches", channel.TunnelCalls)
	}
	defer context.AfterFunc(ctx, func() { client.Close() })()
	return f.Tunnel.Forward(ctx, cache.String(), client)
}

// note logs when connections begin or cease to fail.
func (f *Forwarder) note(cache Cache, err error) {
	wasFailing := f.failing.Swap(err != nil)
	if err != nil && !wasFailing {
		f.Log.Warn("cannot reach the manager's cache", "cache", cache.String(), "error", err)
	}
	if err == nil && wasFailing {
		f.Log.Info("the manager's cache is reachable again", "cache", cache.String())
	}
}

package ipvs

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	kernel "github.com/cloudflare/ipvs"
	"golang.org/x/sys/unix"

	"iwx/lib/lb"
)

// table simulates the kernel's table, with the same errors as ip_vs_ctl.c.
type table struct {
	kernel.Client // the methods that the engine does not use

	absent   bool
	without  string // a scheduler that this kernel does not have
	services map[netip.AddrPort]kernel.Service
	dests    map[netip.AddrPort]map[netip.AddrPort]kernel.DestinationExtended
	foreign  []kernel.Service // services by mark or for UDP, which have other keys
	limits   kernel.Config
	chains   string // of the table in nftables
}

func (t *table) Has(chains string) bool { return t.chains == chains }

func (t *table) Put(_ context.Context, chains string) error {
	t.chains = chains
	return nil
}

func newTable() *table {
	return &table{limits: kernel.Config{TCPTimeout: 900, TCPFinTimeout: 120, UDPTimeout: 300}, services: map[netip.AddrPort]kernel.Service{}, dests: map[netip.AddrPort]map[netip.AddrPort]kernel.DestinationExtended{}}
}

// engine returns an engine for the table, with the virtual addresses vips.
func (t *table) engine(test *testing.T, vips ...string) *Engine {
	e := New(func(context.Context) (list []netip.Addr, err error) {
		for _, vip := range vips {
			list = append(list, netip.MustParseAddr(vip))
		}
		return list, nil
	})
	e.dial = func() (kernel.Client, error) {
		if t.absent {
			return nil, unix.ENOENT
		}
		return t, nil
	}
	e.rules, e.canMark = t, func() bool { return true }
	e.settings, e.table = test.TempDir(), filepath.Join(test.TempDir(), "ip_vs_conn")
	for _, s := range Settings() {
		if err := os.WriteFile(filepath.Join(e.settings, s.Name), []byte("0\n"), 0o600); err != nil {
			test.Fatal(err)
		}
	}
	return e
}

func (t *table) Close() error { return nil }

func (t *table) Config() (kernel.Config, error) { return t.limits, nil }

func (t *table) SetConfig(c kernel.Config) error {
	t.limits = kernel.Config{
		TCPTimeout: cmp.Or(c.TCPTimeout, t.limits.TCPTimeout), TCPFinTimeout: cmp.Or(c.TCPFinTimeout, t.limits.TCPFinTimeout),
		UDPTimeout: cmp.Or(c.UDPTimeout, t.limits.UDPTimeout),
	}
	return nil
}

func keyOf(s kernel.Service) netip.AddrPort      { return netip.AddrPortFrom(s.Address, s.Port) }
func addrOf(d kernel.Destination) netip.AddrPort { return netip.AddrPortFrom(d.Address, d.Port) }

func (t *table) Services() (list []kernel.ServiceExtended, err error) {
	for _, s := range slices.Concat(slices.Collect(maps.Values(t.services)), t.foreign) {
		list = append(list, kernel.ServiceExtended{Service: s})
	}
	if list == nil {
		err = os.ErrNotExist // as the library reports an empty table
	}
	return list, err
}

func (t *table) Destinations(s kernel.Service) ([]kernel.DestinationExtended, error) {
	dests := t.dests[keyOf(s)]
	if len(dests) == 0 {
		return nil, os.ErrNotExist
	}
	return slices.Collect(maps.Values(dests)), nil
}

func (t *table) CreateService(s kernel.Service) error {
	if _, exists := t.services[keyOf(s)]; exists {
		return unix.EEXIST
	}
	return t.put(s)
}

func (t *table) UpdateService(s kernel.Service) error {
	if _, exists := t.services[keyOf(s)]; !exists {
		return unix.ESRCH
	}
	return t.put(s)
}

func (t *table) put(s kernel.Service) error {
	if s.Scheduler == t.without {
		return unix.ENOENT
	}
	t.services[keyOf(s)] = s
	if t.dests[keyOf(s)] == nil {
		t.dests[keyOf(s)] = map[netip.AddrPort]kernel.DestinationExtended{}
	}
	return nil
}

func (t *table) RemoveService(s kernel.Service) error {
	if _, exists := t.services[keyOf(s)]; !exists {
		return unix.ESRCH
	}
	delete(t.services, keyOf(s))
	delete(t.dests, keyOf(s))
	return nil
}

func (t *table) CreateDestination(s kernel.Service, d kernel.Destination) error {
	return t.change(s, d, false, func(dests map[netip.AddrPort]kernel.DestinationExtended) {
		dests[addrOf(d)] = kernel.DestinationExtended{Destination: d}
	})
}

func (t *table) UpdateDestination(s kernel.Service, d kernel.Destination) error {
	return t.change(s, d, true, func(dests map[netip.AddrPort]kernel.DestinationExtended) {
		is := dests[addrOf(d)]
		is.Destination = d
		dests[addrOf(d)] = is
	})
}

func (t *table) RemoveDestination(s kernel.Service, d kernel.Destination) error {
	return t.change(s, d, true, func(dests map[netip.AddrPort]kernel.DestinationExtended) { delete(dests, addrOf(d)) })
}

func (t *table) change(s kernel.Service, d kernel.Destination, exists bool, do func(map[netip.AddrPort]kernel.DestinationExtended)) error {
	if _, known := t.services[keyOf(s)]; !known {
		return unix.ESRCH
	}
	dests := t.dests[keyOf(s)]
	switch _, is := dests[addrOf(d)]; {
	case is && !exists:
		return unix.EEXIST
	case exists && !is:
		return unix.ENOENT
	}
	do(dests)
	return nil
}

// virtual is a virtual service for tests, with real servers as "address:port"
// and weights in turn.
func virtual(scheduler string, servers ...lb.Real) lb.Virtual {
	v := lb.Virtual{Scheduler: scheduler, Forwarding: lb.Direct, Servers: map[netip.AddrPort]lb.Real{}}
	for i, real := range servers {
		v.Servers[netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(1 + i)}), 80)] = real
	}
	return v
}

// Package pulse reads what a server knows about its own services, without a packet to them:
// which TCP sockets listen, and whether they accept the connections that wait there
// (sock_diag(7)); and for direct routing, whether the virtual addresses are on lo and the
// server does not answer ARP for them (arp_ignore, the kernel's
// Documentation/networking/ip-sysctl.rst).
//
// Package lb decides what follows from a pulse.
//
// A node looks at the sockets that its profile names every 200 ms, and sends a change at once to the
// manager, whose daemon passes it to iwx-lb daemon.
package pulse

import (
	"maps"
	"net/netip"
	"slices"

	"iwx/lib/lb/health"
)

// Watch lists the ports and the virtual addresses that a pulse is about.
type Watch struct {
	Ports []uint16     `json:"ports"`          // TCP ports of the services
	VIPs  []netip.Addr `json:"vips,omitempty"` // virtual addresses that this server should hold on lo
}

// Empty reports whether there is nothing to watch.
func (w *Watch) Empty() bool { return len(w.Ports) == 0 && len(w.VIPs) == 0 }

// Equal reports whether two pulses are the same.
func Equal(a, b *health.Pulse) bool {
	return slices.Equal(a.Listening, b.Listening) && slices.Equal(a.Stalled, b.Stalled) &&
		slices.Equal(a.OnLo, b.OnLo) && slices.Equal(a.AnswersARP, b.AnswersARP) && maps.Equal(a.Broken, b.Broken) &&
		maps.Equal(a.Busy, b.Busy) && a.SelfTest.Same(b.SelfTest) && a.Leaving == b.Leaving
}

// Reader reads pulses, in the network namespace of the thread that calls Read first. The zero
// Reader is ready for use, by one goroutine. Close it after use.
type Reader struct {
	sockets    *sockets
	queues     acceptQueues
	interfaces interfaces
}

// Close closes the connection to the kernel. The Reader can be used again.
func (r *Reader) Close() {
	if r.sockets != nil {
		r.sockets.close()
		r.sockets = nil
	}
	r.queues = nil
	r.interfaces.close()
}

// Read returns the present pulse, sorted for Equal. Stalled depends on the calls before. It
// needs no privileges.
func (r *Reader) Read(w Watch) (p health.Pulse, err error) {
	if len(w.Ports) == 0 {
		r.queues = nil
	} else if p.Listening, err = r.listening(w.Ports); err != nil {
		r.Close() // the next call opens a new connection
		return health.Pulse{}, err
	}
	p.Stalled = r.queues.stalled()
	if len(w.VIPs) > 0 {
		p.OnLo, p.AnswersARP, err = r.interfaces.addresses(w.VIPs)
	}
	return p, err
}

// listening returns the sockets that listen at one of the ports, and reads their queues.
func (r *Reader) listening(ports []uint16) (list []netip.AddrPort, err error) {
	if r.sockets == nil {
		r.sockets, err = openSockets()
		if err != nil {
			return nil, err
		}
	}
	queued := map[uint16]bool{}
	err = r.sockets.eachListener(func(at netip.AddrPort, queue uint32) {
		if slices.Contains(ports, at.Port()) {
			list = append(list, at)
			queued[at.Port()] = queued[at.Port()] || queue > 0
		}
	})
	if err == nil {
		err = r.queues.update(queued, r.sockets.waiting)
	}
	slices.SortFunc(list, netip.AddrPort.Compare)
	return slices.Compact(list), err // with SO_REUSEPORT, each worker has a socket
}

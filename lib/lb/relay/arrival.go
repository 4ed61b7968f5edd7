package relay

import (
	"bytes"
	"errors"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/lb/health"
	"iwx/lib/sys/panics"
)

// headerWait limits the wait for a header. A balancer sends it as soon as it has connected.
const headerWait = 5 * time.Second

// arrival is a connection to a port of the relay, until it is linked to the service.
type arrival struct {
	port      *port
	fd        int
	peer      netip.AddrPort
	timeout   *time.Timer // nil unless it has had to wait for its header
	hasHeader bool
}

// begin serves a new connection.
func (a *arrival) begin() {
	if !a.port.spec.Load().isBalancer(a.peer.Addr()) {
		a.refuse(errors.New("it is not one of the cluster's balancers"))
		return
	}
	a.handle(unix.EPOLLIN)
}

// handle implements handler. A balancer has to send its header in one piece ("The PROXY protocol", §2).
func (a *arrival) handle(uint32) {
	if a.hasHeader {
		return
	}
	buffer := a.port.loop.buffer[:]
	n, err := unix.Read(a.fd, buffer)
	if err == unix.EAGAIN {
		a.awaitHeader()
		return
	}
	a.hasHeader = true
	if a.timeout != nil {
		a.timeout.Stop()
	}
	if err != nil || n == 0 { // It was only a probe of the port.
		a.close()
		return
	}

	spec := a.port.spec.Load()
	asked, err := spec.admit(a.peer, buffer[:n])
	if err != nil {
		a.refuse(err)
		return
	}
	service := a.port.service
	if !asked.asks && asked.client.Addr().Is4() == service.Addr().Is4() {
		a.connect(route{from: asked.client, to: service}, asked.data)
		return
	}
	asked.data = bytes.Clone(asked.data)
	go panics.Try(a.port.Log, "a probe of a service", func() error { return a.connectAfterProbe(spec, asked) })
}

func (a *arrival) awaitHeader() {
	if a.timeout != nil {
		return
	}
	if a.port.loop.watch(a.fd, a) != nil {
		a.close()
		return
	}
	a.timeout = time.AfterFunc(headerWait, func() {
		a.port.loop.do(func() {
			if !a.hasHeader {
				a.close()
			}
		})
	})
}

// connectAfterProbe serves a request that needs a probe first. It runs outside the loop, since that may take a while.
//
// A check asks for a probe, since it could not tell why its own connection has ended. On the manager, that connection also
// needs no rules for its replies.
func (a *arrival) connectAfterProbe(spec *Spec, asked request) error {
	answer := health.Reachable
	if asked.asks {
		answer = answerFor(spec.probe(a.port.service))
	}
	chosen := spec.chooseRoute(asked.client, a.port.service)
	a.port.loop.do(func() {
		if asked.asks {
			_, _ = unix.Write(a.fd, []byte(answer+"\n")) // The check sees a failure.
		}
		if answer == health.Absent {
			a.port.doubted.Set()
		}
		if answer != health.Reachable || asked.onlyAsks {
			a.close()
			return
		}
		a.connect(chosen, asked.data)
	})
	return nil
}

// answerFor returns what a check is told about the result of a probe.
func answerFor(err error) string {
	switch {
	case err == nil:
		return health.Reachable
	case isAbsent(err):
		return health.Absent
	}
	return health.Unanswered
}

// connect links the connection to the service.
func (a *arrival) connect(chosen route, data []byte) {
	service, err := chosen.open()
	if err != nil {
		a.port.notice(err)
		a.close()
		return
	}
	link(a.port, a.fd, service, data)
}

func (a *arrival) refuse(why error) {
	a.port.logRefusal(a.peer, a.port.service, why)
	a.close()
}

func (a *arrival) close() { a.port.loop.close(a.fd) }

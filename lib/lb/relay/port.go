package relay

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/lb"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// port is the relay's listener for one service.
//
// It listens only while the service does. A balancer tries another server if a connection is refused, but not once it
// has been accepted. In between, the socket stays bound, so that no customer's program can take the port.
type port struct {
	*Relay
	service netip.AddrPort
	fd      int
	stop    context.CancelFunc
	doubted wait.Signal // a connection to the service has failed
}

// open starts relaying to a service, until ctx ends or the port is closed.
func (r *Relay) open(ctx context.Context, service netip.AddrPort) (*port, error) {
	at := netip.AddrPortFrom(service.Addr(), lb.Service{Port: service.Port()}.ProxyPort())
	fd, err := newSocket(at.Addr())
	if err != nil {
		return nil, err
	}
	p := &port{Relay: r, service: service, fd: fd, doubted: wait.NewSignal()}
	ctx, p.stop = context.WithCancel(ctx)
	err = bindListener(fd, at)
	if err == nil {
		err = listen(fd)
	}
	if err == nil {
		r.loop.do(func() { err = r.loop.watch(fd, p) })
	}
	if err != nil {
		p.close()
		if errors.Is(err, unix.EADDRINUSE) {
			return nil, fmt.Errorf("another program uses port %d", at.Port())
		}
		return nil, fmt.Errorf("listen at %s: %w", at, err)
	}
	isPaused := p.pauseIfAbsent(ctx)
	panics.Start(func() error { return p.follow(ctx, isPaused) })
	return p, nil
}

// close stops listening. Open connections continue.
func (p *port) close() {
	p.stop()
	p.loop.do(func() { p.loop.close(p.fd) })
}

// handle implements handler. It accepts the connections that wait.
func (p *port) handle(uint32) {
	for {
		fd, peer, err := unix.Accept4(p.fd, unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
		if err == unix.ECONNABORTED {
			continue
		}
		if err != nil { // None is left, or the port is paused. Without descriptors, the next connection tries again.
			return
		}
		a := &arrival{port: p, fd: fd, peer: fromKernel(peer)}
		a.begin()
	}
}

// notice has the service probed if an error suggests that it has gone.
func (p *port) notice(err error) {
	if isAbsent(err) {
		p.doubted.Set()
	}
}

// follow pauses the listener when the service has gone, and resumes it when that is back. One failed connection is not
// enough, since a firewall may have rejected only that visitor.
func (p *port) follow(ctx context.Context, isPaused bool) error {
	for {
		if isPaused {
			pauses := wait.Backoff{First: 50 * time.Millisecond, Max: time.Second}
			err := wait.Until(ctx, pauses.Failed, func() (bool, error) { return p.resumeIfPresent(ctx), nil })
			if err != nil {
				return err
			}
		}
		if _, err := wait.For(ctx, p.doubted, wait.Long); err != nil {
			return err
		}
		isPaused = p.pauseIfAbsent(ctx)
	}
}

// pauseIfAbsent reports whether it has made the socket refuse connections.
func (p *port) pauseIfAbsent(ctx context.Context) bool {
	return isAbsent(p.spec.Load().probe(p.service)) && p.change(ctx, stopListening)
}

// resumeIfPresent reports whether it has made the socket listen again.
func (p *port) resumeIfPresent(ctx context.Context) bool {
	return !isAbsent(p.spec.Load().probe(p.service)) && p.change(ctx, listen)
}

// change applies a function to the socket unless that has been closed, and reports whether it has succeeded.
func (p *port) change(ctx context.Context, apply func(fd int) error) (succeeded bool) {
	p.loop.do(func() { succeeded = ctx.Err() == nil && apply(p.fd) == nil })
	return succeeded
}

package relay

import (
	"bytes"

	"golang.org/x/sys/unix"
)

// end is one of the two sockets of a relayed connection: that to the balancer, or that to the service.
type end struct {
	port *port
	fd   int
	peer *end

	unsent []byte // has been read from the peer, which is not read again until this is written
	hungUp bool   // the end of its data has arrived, though perhaps not been read
	ended  bool   // nothing more is read from it
	closed bool
}

// link joins a balancer's connection to one that is being opened to the service. data has been read from the former.
func link(p *port, balancerFD, serviceFD int, data []byte) {
	balancer, service := &end{port: p, fd: balancerFD}, &end{port: p, fd: serviceFD}
	balancer.peer, service.peer = service, balancer
	if len(data) > 0 {
		service.send(data)
	}
	if p.loop.watch(balancer.fd, balancer) != nil || p.loop.watch(service.fd, service) != nil {
		balancer.closeBoth()
	}
}

// handle implements handler.
func (e *end) handle(events uint32) {
	if events&(unix.EPOLLRDHUP|unix.EPOLLHUP|unix.EPOLLERR) != 0 {
		e.hungUp = true
	}
	if e.unsent != nil {
		e.send(e.unsent)
		e.peer.forward()
	}
	if events != unix.EPOLLOUT {
		e.forward()
	}
	if e.ended && e.peer.ended {
		e.closeBoth()
	}
}

// forward passes on what has arrived at this end, as far as the peer takes it.
func (e *end) forward() {
	const turn = 16 // buffers, after which the other connections are served
	buffer := e.port.loop.buffer[:]
	for range turn {
		if e.closed || e.ended || e.peer.unsent != nil {
			return
		}
		n, err := unix.Read(e.fd, buffer)
		switch {
		case err == unix.EAGAIN:
			return
		case err != nil:
			e.port.notice(err)
			e.closeBoth()
			return
		case n == 0:
			e.finish()
			return
		}
		e.peer.send(buffer[:n])
		if n < len(buffer) && !e.hungUp { // That was all, and more comes with another event.
			return
		}
	}
	if e.port.loop.watch(e.fd, e) != nil {
		e.closeBoth()
	}
}

// send writes data, and keeps what the socket does not take yet.
func (e *end) send(data []byte) {
	e.unsent = nil
	n, err := unix.Write(e.fd, data)
	if err != nil && err != unix.EAGAIN {
		// A program that reads no more may still have sent an answer, so the other direction continues.
		e.port.notice(err)
		e.peer.ended = true
		return
	}
	if rest := data[max(n, 0):]; len(rest) > 0 {
		e.unsent = bytes.Clone(rest)
	}
}

// finish passes on the end of this end's data.
func (e *end) finish() {
	e.ended = true
	if !e.peer.ended { // Otherwise both are about to be closed.
		_ = unix.Shutdown(e.peer.fd, unix.SHUT_WR) // It fails if the peer has gone, which has its own event.
	}
}

func (e *end) closeBoth() {
	if e.closed {
		return
	}
	e.closed, e.peer.closed = true, true
	e.port.loop.close(e.fd)
	e.port.loop.close(e.peer.fd)
}

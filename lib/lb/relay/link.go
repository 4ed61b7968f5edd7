package relay

import (
	"bytes"
	"errors"

	"golang.org/x/sys/unix"
)

// end is one of the two sockets of a relayed connection: that to the balancer, or that to the service.
type end struct {
	port *port
	fd   int
	peer *end

	// One of these has what was read from the peer, which is not read again until that is written.
	unsent []byte
	piped  *pipe

	isStreaming bool // its last read was large, so the next one is spliced
	hungUp      bool // the end of its data has arrived, though perhaps not been read
	ended       bool // nothing more is read from it
	wasReset    bool
	closed      bool
}

// largeRead is the size from which splicing takes less time than copying.
const largeRead = 32 << 10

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
	if e.isBlocked() {
		e.flush()
		e.peer.forward()
	}
	if events != unix.EPOLLOUT {
		e.forward()
	}
	if e.ended && e.peer.ended {
		e.closeBoth()
	}
}

func (e *end) isBlocked() bool { return e.unsent != nil || e.piped != nil }

// forward passes on what has arrived at this end, as far as the peer takes it.
func (e *end) forward() {
	const turn = 16 // reads, after which the other connections are served
	for range turn {
		if e.closed || e.ended || e.peer.isBlocked() {
			return
		}
		n, mayHaveMore, err := e.pass()
		switch {
		case err == unix.EAGAIN:
			return
		case err != nil:
			e.fail(err)
			e.closeBoth()
			return
		case n == 0:
			e.finish()
			return
		}
		e.isStreaming = n >= largeRead
		if !mayHaveMore && !e.hungUp { // More comes with another event.
			return
		}
	}
	if e.port.loop.watch(e.fd, e) != nil {
		e.closeBoth()
	}
}

// pass reads from this end once, and sends that to the peer. n and err are those of read(2).
func (e *end) pass() (n int, mayHaveMore bool, err error) {
	loop := e.port.loop
	if e.isStreaming {
		e.peer.piped = loop.takePipe()
	}
	if e.peer.piped != nil {
		n, err = e.peer.piped.fill(e.fd)
		e.peer.flush()
		return n, true, err // A pipe may be full with fewer bytes than its size.
	}
	n, err = unix.Read(e.fd, loop.buffer[:])
	if n > 0 {
		e.peer.send(loop.buffer[:n])
	}
	return n, n == len(loop.buffer), err
}

// flush writes what this end has kept.
func (e *end) flush() {
	if e.piped == nil {
		e.send(e.unsent)
		return
	}
	err := e.piped.drain(e.fd)
	if err == unix.EAGAIN {
		return
	}
	e.port.loop.releasePipe(e.piped)
	e.piped = nil
	if err != nil {
		e.stopSending(err)
	}
}

// send writes data, and keeps what the socket does not take yet.
func (e *end) send(data []byte) {
	e.unsent = nil
	n, err := unix.Write(e.fd, data)
	if err != nil && err != unix.EAGAIN {
		e.stopSending(err)
		return
	}
	if rest := data[max(n, 0):]; len(rest) > 0 {
		e.unsent = bytes.Clone(rest)
	}
}

// stopSending handles the error of a write. A program that reads no more may still have sent an answer, so the other
// direction continues.
func (e *end) stopSending(err error) {
	e.fail(err)
	e.peer.ended = true
}

// fail notes an error of this end's socket.
func (e *end) fail(err error) {
	e.port.notice(err)
	e.wasReset = e.wasReset || err == unix.ECONNRESET || err == unix.ETIMEDOUT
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
	for _, each := range []*end{e, e.peer} {
		e.port.loop.releasePipe(each.piped)
		each.closed, each.piped = true, nil
		if each.peer.wasReset && !each.wasReset { // A clean end would pass half a download off as all of it.
			resetWhenSent(e.port.loop, each.fd)
			continue
		}
		e.port.loop.close(each.fd)
	}
}

// resetting is a socket that is reset once it has sent what it has, since the reset would discard that.
type resetting struct {
	loop *loop
	fd   int
}

func resetWhenSent(l *loop, fd int) {
	if errors.Join(resetOnClose(fd), reportWhenSent(fd), l.watch(fd, resetting{l, fd})) != nil {
		l.close(fd)
	}
}

// handle implements handler.
func (r resetting) handle(uint32) {
	if !isSending(r.fd) {
		r.loop.close(r.fd)
	}
}

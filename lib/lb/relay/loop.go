package relay

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"sync"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
)

// loop serves all sockets of the relay in one goroutine, by edge-triggered epoll(7). With package net and two goroutines
// for each, a connection takes nearly twice the CPU time.
type loop struct {
	log   *slog.Logger
	epoll int
	stop  int // an eventfd(2) that ends run

	// mu is held while events are handled. Other goroutines take it before they touch a socket.
	mu       sync.Mutex
	handlers map[int]handler // by descriptor; nil once the loop has ended
	buffer   [64 << 10]byte  // so that an idle connection needs none
	pipes    []*pipe         // empty ones
}

// handler gets the events of a socket. Those may be meant for an earlier socket that had the same descriptor.
type handler interface{ handle(events uint32) }

func newLoop(log *slog.Logger) (*loop, error) {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	stop, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return nil, errors.Join(err, unix.Close(epoll))
	}
	l := &loop{log: log, epoll: epoll, stop: stop, handlers: map[int]handler{}}
	return l, unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, stop, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(stop)})
}

// run handles events until ctx ends, and then closes all sockets.
func (l *loop) run(ctx context.Context) error {
	defer l.closeAll()
	defer context.AfterFunc(ctx, func() { _, _ = unix.Write(l.stop, binary.NativeEndian.AppendUint64(nil, 1)) })()
	events := make([]unix.EpollEvent, 256)
	for {
		n, err := unix.EpollWait(l.epoll, events, -1)
		if err == unix.EINTR {
			continue
		}
		if err != nil {
			return err
		}
		for _, event := range events[:n] {
			if int(event.Fd) == l.stop {
				return nil
			}
			l.do(func() {
				if h := l.handlers[int(event.Fd)]; h != nil {
					h.handle(event.Events)
				}
			})
		}
	}
}

// do calls work with the lock, unless the loop has ended.
func (l *loop) do(work func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.handlers == nil {
		return
	}
	_ = panics.Try(l.log, "a relayed connection", func() error { work(); return nil }) // It logs the panic.
}

// watch passes the events of a socket to a handler, beginning with its present state. Repeating it reports that again.
func (l *loop) watch(fd int, h handler) error {
	operation := unix.EPOLL_CTL_ADD
	if l.handlers[fd] != nil {
		operation = unix.EPOLL_CTL_MOD
	}
	l.handlers[fd] = h
	event := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET, Fd: int32(fd)}
	return unix.EpollCtl(l.epoll, operation, fd, &event)
}

func (l *loop) close(fd int) {
	delete(l.handlers, fd)
	unix.Close(fd)
}

func (l *loop) closeAll() {
	l.do(func() {
		for fd := range l.handlers {
			unix.Close(fd)
		}
		for _, p := range l.pipes {
			p.close()
		}
		l.handlers = nil
		unix.Close(l.stop)
		unix.Close(l.epoll)
	})
}

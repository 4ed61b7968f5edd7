package sockets

import (
	"context"
	"errors"
	"iter"
	"net"
	"time"
)

// Accepted yields the connections of a listener until it is closed, and closes it when ctx ends. It tries again after
// any other error, such as a lack of file descriptors.
func Accepted(ctx context.Context, l net.Listener) iter.Seq[net.Conn] {
	return func(yield func(net.Conn) bool) {
		defer context.AfterFunc(ctx, func() { l.Close() })()
		for {
			conn, err := l.Accept()
			if errors.Is(err, net.ErrClosed) || err == nil && !yield(conn) {
				return
			} else if err != nil {
				time.Sleep(10 * time.Millisecond)
			}
		}
	}
}

// Gate is a listener that closes the connections of strangers unread.
type Gate struct {
	net.Listener
	Admits func(net.Conn) bool
}

// Accept implements net.Listener.
func (g Gate) Accept() (net.Conn, error) {
	for {
		conn, err := g.Listener.Accept()
		if err != nil || g.Admits(conn) {
			return conn, err
		}
		conn.Close()
	}
}

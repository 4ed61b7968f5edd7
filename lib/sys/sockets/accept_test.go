package sockets_test

import (
	"context"
	"net"
	"syscall"
	"testing"

	"iwx/lib/sys/sockets"
)

// exhausted is a listener that is out of file descriptors once.
type exhausted struct {
	net.Listener
	recovered bool
}

func (e *exhausted) Accept() (net.Conn, error) {
	if !e.recovered {
		e.recovered = true
		return nil, syscall.EMFILE
	}
	return e.Listener.Accept()
}

func TestAcceptedOutlastsErrorsAndEndsWithContext(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for conn := range sockets.Accepted(ctx, &exhausted{Listener: l}) {
		conn.Close()
		cancel()
	}
	if ctx.Err() == nil {
		t.Error("it has ended before the connection")
	}
}

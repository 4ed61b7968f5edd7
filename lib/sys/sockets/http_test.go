package sockets_test

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"iwx/lib/sys/sockets"
	"iwx/lib/sys/testenv"
)

// The caller closes the state when the server has ended: no handler may use it then.
func TestServeHTTPWaitsForHandlers(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := false
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		stop()
		time.Sleep(100 * time.Millisecond) // the rest of a write to the state
		ended = true
	})}
	go func() {
		if resp, err := http.Get("http://" + l.Addr().String()); err == nil {
			resp.Body.Close()
		}
	}()
	err = sockets.ServeHTTP(ctx, server, func() error { return server.Serve(l) })
	if err != nil {
		t.Fatal(err)
	}
	if !ended {
		t.Error("the server has ended before its handler")
	}
}

// Neither may ConnState, which looks up who has connected.
func TestServeHTTPWaitsForConnState(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var ended atomic.Bool
	server := &http.Server{ConnState: func(_ net.Conn, state http.ConnState) {
		if state == http.StateActive {
			stop()
			time.Sleep(100 * time.Millisecond) // the rest of a write to the state
			ended.Store(true)
		}
	}}
	go func() {
		if resp, err := http.Get("http://" + l.Addr().String()); err == nil {
			resp.Body.Close()
		}
	}()
	err = sockets.ServeHTTP(ctx, server, func() error { return server.Serve(l) })
	if err != nil {
		t.Fatal(err)
	}
	if !ended.Load() {
		t.Error("the server has ended before ConnState")
	}
}

// A connection that is no longer one of HTTP does not keep the server from ending.
func TestServeHTTPHijacked(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			conn.Close()
		}
		stop()
	})}
	go func() {
		if resp, err := http.Get("http://" + l.Addr().String()); err == nil {
			resp.Body.Close()
		}
	}()
	ended := make(chan error, 1)
	go func() { ended <- sockets.ServeHTTP(ctx, server, func() error { return server.Serve(l) }) }()
	select {
	case err := <-ended:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(testenv.Wait()):
		t.Fatal("the server waits for a connection that its handler has taken over")
	}
}

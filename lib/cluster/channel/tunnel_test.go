package channel

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"
)

// tunnel returns the tunnel of the node with the certificate of id, which claims to be n1. Each of its connections to the
// manager sends its result to ended.
func (f *fixture) tunnel(id string, connect Connect) (tunnel *Tunnel, ended <-chan error) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	f.Cleanup(func() { listener.Close() })
	results := make(chan error, 100)
	open := func(context.Context) (io.ReadWriteCloser, error) {
		own := must(net.Dial("tcp", listener.Addr().String()))
		other := must(listener.Accept())
		go func() { results <- f.hub.ServeTunnel(f.Context(), "n1", other, connect) }()
		return own, nil
	}
	return NewTunnel(f.node(id, 2).TLS, open), results
}

// connectEcho implements Connect, for a target that repeats what it gets.
func (f *fixture) connectEcho(context.Context, string) (Target, error) {
	f.calls.Add(1)
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	conn := must(net.Dial("tcp", listener.Addr().String()))
	target := must(listener.Accept())
	go func() {
		defer target.Close()
		io.Copy(target, target)
	}()
	return conn.(*net.TCPConn), nil
}

// TestTunnelRefuses checks that no target is connected for a node with another's certificate, or by a replaced manager.
func TestTunnelRefuses(t *testing.T) {
	for id, epoch := range map[string]uint64{"n2": 2, "n1": 3} {
		f := newFixture(t)
		tunnel, ended := f.tunnel(id, f.connectEcho)
		tunnel.Heard(epoch)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { <-ended; cancel() }()
		client, _ := net.Pipe()
		if err := tunnel.Forward(ctx, "cache", client); err == nil || f.calls.Load() != 0 {
			t.Errorf("%s in epoch %d: %d connections, error %v", id, epoch, f.calls.Load(), err)
		}
	}
}

// TestTunnelEndsCalls checks that an open connection ends when its node is deleted, and when the manager is replaced.
func TestTunnelEndsCalls(t *testing.T) {
	for name, end := range map[string]func(*fixture, *Tunnel){
		"deleted":  func(f *fixture, _ *Tunnel) { f.deleted.Store(true) },
		"takeover": func(_ *fixture, tunnel *Tunnel) { tunnel.Heard(3) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tunnel, _ := f.tunnel("n1", f.connectEcho)
			tunnel.Heard(2)
			client, application := net.Pipe()
			go func() {
				defer client.Close()
				tunnel.Forward(t.Context(), "cache", client)
			}()
			application.SetDeadline(time.Now().Add(time.Minute))
			must(application.Write([]byte("x")))
			must(application.Read(make([]byte, 1)))
			end(f, tunnel)
			if _, err := application.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("the connection has not ended: %v", err)
			}
		})
	}
}

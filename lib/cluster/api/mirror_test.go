package api_test

import (
	"context"
	"io"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"iwx/lib/cluster"
)

// daemonContext is a context that lasts, and counts what waits for its end.
type daemonContext struct {
	context.Context
	done  chan struct{}
	waits atomic.Int32
}

func (d *daemonContext) Done() <-chan struct{} { return d.done }

// AfterFunc counts a waiter. Package context calls it for each derived context.
func (d *daemonContext) AfterFunc(func()) (stop func() bool) {
	d.waits.Add(1)
	return func() bool { d.waits.Add(-1); return true }
}

// TestMirrorLeavesNothing: the standby's connections are closed and forgotten long before its daemon ends.
func TestMirrorLeavesNothing(t *testing.T) {
	l := serve(t)
	l.Mirror = func(context.Context, string, *cluster.MirrorRequest) (*os.File, error) {
		fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
		if err != nil {
			return nil, err
		}
		other := os.NewFile(uintptr(fds[1]), "other")
		defer other.Close()
		_, err = other.WriteString("files")
		return os.NewFile(uintptr(fds[0]), "own"), err
	}
	web1 := l.join("web1")
	ctx := &daemonContext{Context: t.Context(), done: make(chan struct{})}
	for range 3 {
		conn, err := web1.Mirror(ctx, "key", "/srv/iwx", false)
		must(t, err)
		text, err := io.ReadAll(conn)
		if string(text) != "files" || err != nil {
			t.Errorf("%q, %v", text, err)
		}
		must(t, conn.Close())
	}
	if left := ctx.waits.Load(); left != 0 {
		t.Errorf("%d connections are kept", left)
	}
}

// OpenChannel refuses, and names the address that it was given.
func (c *captured) OpenChannel(_ context.Context, _ string, remote netip.Addr, _ *cluster.ChannelRequest) (*os.File, error) {
	return nil, cluster.Refuse(cluster.RefusedMalformed, "", "from %s", remote)
}

func TestChannelRequestHasAddress(t *testing.T) {
	_, err := serve(t).join("web1").Channel(t.Context(), "instance")
	if err == nil || !strings.Contains(err.Error(), "from 127.") {
		t.Error(err)
	}
}

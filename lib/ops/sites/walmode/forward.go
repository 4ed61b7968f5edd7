package walmode

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cluster/channel"
	"iwx/lib/site/unit"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// Connect implements channel.Connect on the manager below root, for the targets of unit.Service.Target.
func Connect(ctx context.Context, root, target string) (channel.Target, error) {
	units := unit.On(root, nil)
	if atomicfile.Exists(units.NodeMark) {
		return nil, channel.ErrTryAgain
	}
	conn, err := units.DialTarget(ctx, target)
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// mostConnections limits the open connections of one site on one node, so that it cannot use up the tunnel.
const mostConnections = channel.TunnelCalls / 4

// drainLimit is how long open connections may continue after the Forwarder was told to stop.
const drainLimit = 2 * time.Second

// Forwarder passes a node's requests to the manager. It runs in the node's daemon, and in a switchover stands in for that.
type Forwarder struct {
	Paths  host.Paths
	Log    *slog.Logger
	Tunnel *channel.Tunnel

	mu      sync.Mutex
	open    map[string]int // connections, by target
	failing atomic.Bool    // the last connection did not reach its site
}

// Run takes connections from iwx-sited until ctx ends. Only root can enter the directory of its socket.
func (f *Forwarder) Run(ctx context.Context) error {
	f.open = map[string]int{}
	const failure = "cannot listen for the requests of sites that run only on the manager"
	return daemon.Repeat(ctx, f.Log, failure, daemon.Every(2*time.Second), f.serve)
}

func (f *Forwarder) serve(ctx context.Context) error {
	listener, err := sockets.ListenUnix(f.Paths.Run, unit.ForwardSocket)
	if err != nil {
		return err
	}
	draining, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var pending atomic.Int64
	for conn := range sockets.Accepted(ctx, listener) {
		pending.Add(1)
		go panics.Try(f.Log, "forward a request to the manager", func() error {
			defer pending.Add(-1)
			request, target, err := unit.ReceiveRequest(conn.(*net.UnixConn))
			conn.Close()
			if err == nil {
				err = f.forward(draining, request, target)
			}
			f.note(target, err)
			return nil
		})
	}
	_ = wait.Poll(draining, drainLimit, 10*time.Millisecond, func() (bool, error) { return pending.Load() == 0, nil }) // The rest are cut.
	return nil
}

// forward joins a request to its target, and closes it. If the target is out of reach, the web server answers with an error.
func (f *Forwarder) forward(ctx context.Context, request *net.UnixConn, target string) error {
	defer request.Close()
	defer f.count(target, -1)
	if f.count(target, 1) > mostConnections {
		return fmt.Errorf("this node already has %d connections to it", mostConnections)
	}
	if err := f.Tunnel.Forward(ctx, target, request); err != nil {
		return err
	}

	// Apache only reads an early response, such as 413, after it has sent the whole request.
	const linger = 10 * time.Second
	defer time.AfterFunc(linger, func() { request.Close() }).Stop()
	_ = request.CloseWrite() // The web server may have left.
	_, _ = io.Copy(io.Discard, request)
	return nil
}

// count changes the number of open connections to a target, and returns it.
func (f *Forwarder) count(target string, change int) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	open := f.open[target] + change
	f.open[target] = open
	if open == 0 {
		delete(f.open, target)
	}
	return open
}

// note logs when connections begin to fail.
func (f *Forwarder) note(target string, err error) {
	wasFailing := f.failing.Swap(err != nil)
	if err != nil && !wasFailing {
		f.Log.Warn("cannot reach a site on the manager", "target", target, "error", err)
	}
}

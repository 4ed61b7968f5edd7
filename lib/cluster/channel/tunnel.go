package channel

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// This file has tunnels, which are channels in the other direction: the node calls, and the manager connects each call to
// a socket. The session is the same, so only a member can open one, and iwx-api cannot read it.

// TunnelCalls is how many calls one tunnel can carry at a time.
const TunnelCalls = 4000

// tunnelWindow replaces window, because a tunnel has many more calls.
const tunnelWindow = 128 << 10

// reachLimit is how long a call waits for a manager that is restarting or being replaced.
const reachLimit = 10 * time.Second

func tunnelSettings() (*http.Protocols, *http.HTTP2Config) {
	protocols, config := settings()
	config.MaxConcurrentStreams = TunnelCalls
	config.MaxReceiveBufferPerStream = tunnelWindow
	config.MaxReadFrameSize = 16 << 10
	return protocols, config
}

// ErrTryAgain is the error of a Connect whose target will be back in a moment, here or on the next manager.
var ErrTryAgain = errors.New("the manager is being replaced")

// Connect connects to the target that a node has named, or fails if nodes may not use it.
type Connect func(ctx context.Context, target string) (Target, error)

// Target is a TCP or Unix connection on the manager.
type Target interface {
	net.Conn
	CloseWrite() error
}

// ServeTunnel answers a node's calls on a connection until that or ctx has ended. It closes the connection.
func (h *Hub) ServeTunnel(ctx context.Context, node string, raw io.ReadWriteCloser, connect Connect) error {
	defer raw.Close()
	s, err := begin(ctx, raw, tls.Server, h.TLS)
	if err != nil {
		return err
	}
	defer s.Close()
	admit := func() error { return h.Admit(ctx, node, s.peer.PeerCertificates[0]) }
	if err := admit(); err != nil {
		return err
	}
	answer := func(w http.ResponseWriter, r *http.Request) {
		epoch, _ := strconv.ParseUint(r.Header.Get(epochHeader), 10, 64)
		if epoch > h.Epoch() { // The node knows this manager's successor.
			s.Close()
			return
		}
		answerTunnel(w, r, connect)
	}
	server := &http.Server{ErrorLog: panics.ErrorLog(h.Log), Handler: panics.Handler(h.Log, http.HandlerFunc(answer))}
	server.Protocols, server.HTTP2 = tunnelSettings()
	go panics.Catch(func() error { return server.Serve(s) }) // It ends with the session.

	// A node that is deleted loses its open calls too.
	for {
		closed, err := wait.For(ctx, s.closed, AnswerWait)
		if closed || err != nil {
			return nil
		}
		if err := admit(); err != nil {
			return err
		}
	}
}

// answerTunnel copies between a call and its target, until the target closes the connection or the call is cancelled.
func answerTunnel(w http.ResponseWriter, r *http.Request, connect Connect) {
	target, err := connect(r.Context(), strings.TrimPrefix(r.URL.Path, "/"))
	if errors.Is(err, ErrTryAgain) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer target.Close()
	defer context.AfterFunc(r.Context(), func() { target.Close() })()
	out := &response{w: w}
	defer out.end()
	w.Header().Set("Content-Type", "application/octet-stream")
	if _, err := out.Write(nil); err != nil {
		return
	}
	go panics.Catch(func() error {
		_, err := io.Copy(target, r.Body)
		return errors.Join(err, target.CloseWrite())
	})
	_, _ = io.Copy(out, target) // The node's client sees the end in either case.
}

// Tunnel is a node's end of a tunnel. It connects when it is needed, and is safe for concurrent use.
type Tunnel struct {
	config  *tls.Config
	open    func(context.Context) (io.ReadWriteCloser, error)
	epoch   atomic.Uint64
	current atomic.Pointer[http.ClientConn]
	opening chan struct{} // has an element while a call opens the connection
}

// NewTunnel returns a tunnel that connects to the manager with open. For config, see pki.NodeChannel.
func NewTunnel(config *tls.Config, open func(context.Context) (io.ReadWriteCloser, error)) *Tunnel {
	return &Tunnel{config: config, open: open, opening: make(chan struct{}, 1)}
}

// Heard notes an answer of the manager. After a takeover, it ends the calls to the old one.
func (t *Tunnel) Heard(epoch uint64) {
	before := t.epoch.Swap(epoch)
	if conn := t.current.Load(); conn != nil && before != 0 && before != epoch {
		conn.Close()
	}
}

// Forward connects a client to a target on the manager, and returns when the target has closed the connection or ctx has
// ended. It fails only if the target cannot be reached. The caller closes the client.
func (t *Tunnel) Forward(ctx context.Context, target string, client net.Conn) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	late := time.AfterFunc(reachLimit, cancel)
	defer late.Stop()
	for {
		answer, request, err := t.call(ctx, target)
		if err == nil {
			late.Stop()
			go panics.Catch(func() error {
				_, err := io.Copy(request, client)
				return request.CloseWithError(err)
			})
			_, _ = io.Copy(client, answer) // The client sees the end in either case.
			request.Close()
			answer.Close()
			return nil
		}
		if errors.Is(err, context.Canceled) {
			return errors.New("the manager is not responding")
		}
		if errors.Is(err, errRefused) || wait.Sleep(ctx, 250*time.Millisecond) != nil {
			return err
		}
	}
}

// errRefused means that the manager has answered, and that asking again would not help.
var errRefused = errors.New("the manager cannot connect to it")

// call begins a call. Nothing is sent before the target is connected, so a failed call can be repeated.
func (t *Tunnel) call(ctx context.Context, target string) (answer io.ReadCloser, request *io.PipeWriter, err error) {
	conn, err := t.connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	body, request := io.Pipe()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://manager/"+target, body)
	if err != nil {
		return nil, nil, err
	}
	req.Header.Set(epochHeader, strconv.FormatUint(t.epoch.Load(), 10))
	res, err := conn.RoundTrip(req)
	if err != nil {
		request.Close()
		return nil, nil, err
	}
	if res.StatusCode == http.StatusOK {
		return res.Body, request, nil
	}
	request.Close()
	defer res.Body.Close()
	if res.StatusCode == http.StatusServiceUnavailable {
		return nil, nil, ErrTryAgain
	}
	why, _ := io.ReadAll(io.LimitReader(res.Body, 200))
	return nil, nil, fmt.Errorf("%w: %s", errRefused, strings.TrimSpace(string(why)))
}

// connect returns the connection to the manager, and opens it if there is none. That connection outlives ctx.
func (t *Tunnel) connect(ctx context.Context) (*http.ClientConn, error) {
	select {
	case t.opening <- struct{}{}:
		defer func() { <-t.opening }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if conn := t.current.Load(); conn != nil && conn.Err() == nil {
		return conn, nil
	}
	lifetime, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, abort)()
	raw, err := t.open(lifetime)
	if err != nil {
		return nil, err
	}
	s, err := begin(lifetime, raw, tls.Client, t.config)
	if err != nil {
		raw.Close()
		return nil, err
	}
	dial := func(context.Context, string, string) (net.Conn, error) { return s, nil }
	transport := &http.Transport{DisableCompression: true, DialContext: dial}
	transport.Protocols, transport.HTTP2 = tunnelSettings()
	conn, err := transport.NewClientConn(lifetime, "http", "manager:80")
	if err != nil {
		s.Close()
		return nil, err
	}
	t.current.Store(conn)
	return conn, nil
}

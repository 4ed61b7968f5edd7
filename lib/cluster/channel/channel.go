// Package channel lets a tool on the manager ask a server something now, outside the queue.
//
// Each node keeps one connection to the API open, its channel. Inside it, the two daemons speak TLS 1.3 of their own,
// so iwx-api only passes on bytes that it cannot read. The manager signs that session with the log key, and the node
// with the key of its certificate. Every session has new keys and numbers its records. So nobody can forge, repeat or
// redirect a call, also across restarts, and a node need not remember which calls it has seen. The manager stores no
// call and never sends one again.
//
// Calls are HTTP/2 streams within the session, with the node as the server. Each has its own flow control, so a tool that
// reads slowly only delays its own call. A tool reaches the manager's daemon through a Unix socket: see Dial and Hub.
//
// A node calls the manager over a second such connection; see Tunnel.
package channel

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"iwx/lib/sys/panics"
)

// Service answers a call until it returns. Reading from in returns io.EOF when the tool has closed its side or has
// exited, and another error when the connection is lost. out is safe for concurrent use, and buffers nothing. ctx is the
// daemon's, and outlives the call.
type Service func(ctx context.Context, in io.Reader, out io.Writer) error

// Services are the services of a server, by name.
type Services map[string]Service

// Times of a channel.
const (
	handshakeWait = 20 * time.Second
	pingAfter     = 10 * time.Second // of silence
	pingWait      = 15 * time.Second // for the answer to a ping, after which the channel is closed
)

// window is the most bytes of one call that are on their way or buffered, in each direction.
const window = 512 << 10

// epochHeader has the manager's epoch in each call.
const epochHeader = "Iwx-Epoch"

func settings() (*http.Protocols, *http.HTTP2Config) {
	protocols := &http.Protocols{}
	protocols.SetUnencryptedHTTP2(true) // The session below it is encrypted.
	return protocols, &http.HTTP2Config{
		SendPingTimeout: pingAfter, PingTimeout: pingWait, MaxReadFrameSize: 128 << 10, MaxReceiveBufferPerStream: window,
	}
}

// carrier is the connection below a session. It has no deadlines: pings find a dead peer.
type carrier struct {
	io.ReadWriteCloser
}

func (carrier) LocalAddr() net.Addr              { return &net.UnixAddr{} }
func (carrier) RemoteAddr() net.Addr             { return &net.UnixAddr{} }
func (carrier) SetDeadline(time.Time) error      { return nil }
func (carrier) SetReadDeadline(time.Time) error  { return nil }
func (carrier) SetWriteDeadline(time.Time) error { return nil }

// session is an established TLS connection. It is also a listener that returns itself once, for http.Server.
type session struct {
	net.Conn
	raw      io.Closer
	peer     tls.ConnectionState
	accepted bool
	closed   chan struct{}
	closing  sync.Once
}

// begin runs the handshake on raw. side is tls.Client or tls.Server.
func begin(ctx context.Context, raw io.ReadWriteCloser, side func(net.Conn, *tls.Config) *tls.Conn, config *tls.Config) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeWait)
	defer cancel()
	conn := side(carrier{raw}, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	return &session{Conn: conn, raw: raw, peer: conn.ConnectionState(), closed: make(chan struct{})}, nil
}

// Close ends the session without the farewell of TLS, which would wait for a peer that does not read.
func (s *session) Close() error {
	s.closing.Do(func() { close(s.closed) })
	return s.raw.Close()
}

// Accept implements net.Listener.
func (s *session) Accept() (net.Conn, error) {
	if !s.accepted {
		s.accepted = true
		return s, nil
	}
	<-s.closed
	return nil, net.ErrClosed
}

// Addr implements net.Listener.
func (s *session) Addr() net.Addr { return s.LocalAddr() }

// Node answers the manager's calls.
type Node struct {
	TLS      *tls.Config // see pki.NodeChannel
	Services Services
	Epoch    func() uint64 // the highest that this node has seen; a manager of an earlier one was replaced
	Log      *slog.Logger
}

// Serve answers calls on a connection to the manager until that or ctx ends, and closes it. It fails only if the
// session cannot be established. Services that are at work go on.
func (n *Node) Serve(ctx context.Context, raw io.ReadWriteCloser) error {
	defer raw.Close()
	s, err := begin(ctx, raw, tls.Client, n.TLS)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { s.Close() })()
	server := &http.Server{ErrorLog: panics.ErrorLog(n.Log), Handler: panics.Handler(n.Log, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.answer(ctx, w, r)
	}))}
	server.Protocols, server.HTTP2 = settings()
	_ = server.Serve(s) // It ends with the session.
	return nil
}

func (n *Node) answer(ctx context.Context, w http.ResponseWriter, r *http.Request) {
	name := r.URL.Path[1:]
	epoch, _ := strconv.ParseUint(r.Header.Get(epochHeader), 10, 64)
	switch {
	case epoch < n.Epoch():
		http.Error(w, "it follows another manager, which has replaced this one", http.StatusForbidden)
		return
	case n.Services[name] == nil:
		http.Error(w, "its version of iwx is too old", http.StatusNotFound)
		return
	}
	out := &response{w: w}
	defer out.end()
	w.Header().Set("Content-Type", "application/octet-stream")
	_, err := out.Write(nil) // The header tells the manager that this node is there.
	if err == nil {
		err = n.Services[name](ctx, r.Body, out)
	}
	if err != nil {
		n.Log.Debug("a call of the manager has failed", "service", name, "error", err)
	}
}

// response is the body of an answer. Unlike an http.ResponseWriter, it may be used by several goroutines, and after the
// handler has returned.
type response struct {
	mu sync.Mutex
	w  http.ResponseWriter // nil after the end
}

// Write implements io.Writer.
func (r *response) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.w == nil {
		return 0, net.ErrClosed
	}
	n, err := r.w.Write(p)
	if err == nil {
		err = http.NewResponseController(r.w).Flush()
	}
	return n, err
}

func (r *response) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.w = nil
}

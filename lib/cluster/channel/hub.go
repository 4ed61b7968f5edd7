package channel

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// AnswerWait is how long a node has to accept a call, and also how long the manager waits for a channel that it expects.
const AnswerWait = 5 * time.Second

// reconnectWait is how long the nodes may take to return after a restart of the daemon, because they back off.
const reconnectWait = 2 * AnswerWait

// Hub is the manager's end of all channels. It is safe for concurrent use.
type Hub struct {
	TLS      *tls.Config // see pki.ManagerChannel
	Services Services    // of the manager itself
	Epoch    func() uint64
	Log      *slog.Logger

	// Admit fails unless the certificate is that member's present one. It is asked at the handshake and for every call.
	Admit func(ctx context.Context, node string, shown *x509.Certificate) error

	mu      sync.Mutex
	open    map[string]*peer // by node ID
	changed chan struct{}    // closed when a channel opens
}

// peer is the channel of a node.
type peer struct {
	*http.ClientConn
	shown *x509.Certificate
}

// Attach makes a connection the node's channel, and returns when that or ctx has ended. It closes the connection.
func (h *Hub) Attach(ctx context.Context, node string, raw io.ReadWriteCloser) error {
	defer raw.Close()
	s, err := begin(ctx, raw, tls.Server, h.TLS)
	if err != nil {
		return err
	}
	p := &peer{shown: s.peer.PeerCertificates[0]}
	if err := h.Admit(ctx, node, p.shown); err != nil {
		return err
	}
	transport := &http.Transport{DisableCompression: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return s, nil }}
	transport.Protocols, transport.HTTP2 = settings()
	if p.ClientConn, err = transport.NewClientConn(ctx, "http", "node:80"); err != nil {
		return err
	}
	defer p.Close()

	h.mu.Lock()
	if h.open == nil {
		h.open = map[string]*peer{}
	}
	former := h.open[node]
	h.open[node] = p
	if h.changed != nil {
		close(h.changed)
		h.changed = nil
	}
	h.mu.Unlock()
	if former != nil {
		former.Close()
	}

	// Close the channel of a deleted node, or of a renewed certificate, as soon as no call uses it.
	for {
		closed, err := wait.For(ctx, s.closed, pingAfter)
		if closed || err != nil || p.InFlight() == 0 && h.Admit(ctx, node, p.shown) != nil {
			return nil
		}
	}
}

// find returns the node's channel. If that is expected, it waits for it until ctx ends.
func (h *Hub) find(ctx context.Context, node string, expected bool) (*peer, error) {
	for {
		h.mu.Lock()
		if h.changed == nil {
			h.changed = make(chan struct{})
		}
		p, changed := h.open[node], h.changed
		h.mu.Unlock()
		if p != nil && p.Err() == nil {
			if h.Admit(ctx, node, p.shown) == nil {
				return p, nil
			}
			p.Close() // A member connects again, with its new certificate.
		}
		if expected {
			select {
			case <-changed:
				continue
			case <-ctx.Done():
			}
		}
		return nil, errors.New("it is not connected")
	}
}

// Serve answers the tools that connect to the socket in dir, until ctx ends. Only root can enter dir.
func (h *Hub) Serve(ctx context.Context, dir string) error {
	l, err := sockets.ListenUnix(dir, socketName)
	if err != nil {
		return err
	}
	defer l.Close()
	starting, cancel := context.WithTimeout(ctx, reconnectWait-AnswerWait)
	defer cancel()
	for conn := range sockets.Accepted(ctx, l) {
		limit := AnswerWait
		if starting.Err() == nil {
			limit = reconnectWait
		}
		go func() {
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			if err := panics.Try(h.Log, "call of a tool", func() error { return h.relay(ctx, conn.(*net.UnixConn), limit) }); err != nil {
				h.Log.Debug("a call of a tool has failed", "error", err)
			}
		}()
	}
	return nil
}

// relay connects a tool to the service that it asks for. limit is how long it waits for an expected channel.
func (h *Hub) relay(ctx context.Context, conn *net.UnixConn, limit time.Duration) error {
	var call Call
	if err := ReadJSON(conn, &call); err != nil {
		return err
	}
	if call.Node == "" {
		service := h.Services[call.Service]
		if service == nil {
			return WriteJSON(conn, "its version of iwx is too old")
		}
		if err := WriteJSON(conn, ""); err != nil {
			return err
		}
		return service(ctx, fromTool{conn}, conn)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	late := time.AfterFunc(limit, cancel)
	answer, err := h.call(ctx, call, fromTool{conn}, late)
	if err != nil {
		return WriteJSON(conn, err.Error())
	}
	defer answer.Close()
	if err = WriteJSON(conn, ""); err == nil {
		_, err = io.CopyBuffer(struct{ io.Writer }{conn}, answer, make([]byte, 64<<10))
	}
	// If the tool has exited, let the service see that and finish. A reset would look like a lost connection.
	_, _ = io.Copy(io.Discard, answer)
	return err
}

// call begins a call to a node, and returns its answer. late ends ctx if the node takes too long.
func (h *Hub) call(ctx context.Context, call Call, body io.ReadCloser, late *time.Timer) (io.ReadCloser, error) {
	p, err := h.find(ctx, call.Node, call.Expected)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node/"+call.Service, body)
	if err != nil {
		return nil, err
	}
	request.Header.Set(epochHeader, strconv.FormatUint(h.Epoch(), 10))
	late.Reset(AnswerWait)
	answer, err := p.RoundTrip(request)
	if err != nil {
		return nil, errors.New("it does not respond")
	}
	if answer.StatusCode != http.StatusOK {
		defer answer.Body.Close()
		why, _ := io.ReadAll(io.LimitReader(answer.Body, 200))
		return nil, errors.New("it refused: " + strings.TrimSpace(string(why)))
	}
	late.Stop()
	return answer.Body, nil
}

// fromTool reads what a tool sends.
type fromTool struct{ conn *net.UnixConn }

// Read implements io.Reader. A tool that exits with unread data resets the socket, which is an end like any other.
func (t fromTool) Read(p []byte) (int, error) {
	n, err := t.conn.Read(p)
	if errors.Is(err, syscall.ECONNRESET) {
		err = io.EOF
	}
	return n, err
}

// Close ends a blocked Read, and leaves the connection open for the answer.
func (t fromTool) Close() error { return t.conn.SetReadDeadline(time.Unix(1, 0)) }

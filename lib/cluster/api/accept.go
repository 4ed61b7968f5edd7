package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/sys/sockets"
)

// Limits of the connections that are open at the same time. When there are too many, the
// oldest is closed, see sockets.Pool: nobody waits for a connection of another peer.
const (
	maxStrangers = 512 // connections without a member's certificate, in all
	maxAddress   = 32  // and from one host
	maxNode      = 8   // connections with the certificate of one node: those of its daemon, of the mirror, and of a tool
)

// maxOpening limits the bytes that a peer sends before its first request is complete. TLS
// would keep a certificate of 256 KiB for each.
const maxOpening = 48 << 10

// strangerLife limits the time that a connection without a member's certificate is open,
// whatever it is used for. joinLife is the limit from the moment when the manager has read
// the request to join of a server with a token: it then compares both servers.
const (
	strangerLife = 15 * time.Second
	joinLife     = time.Minute
)

// The TLS handshakes of strangers wait in queues for the processor. After each step of a handshake,
// its place in the queue stays taken for a pause: rest times as long as the step, at most maxRest.
// There is a queue for all networks with more than fewConns connections, one for all other networks,
// and one for each member's address: a node does not wait for a flood from elsewhere. Connections of
// root at a member's address (sockets.IsReserved) do not wait.
const (
	rest     = 7
	maxRest  = 5 * time.Millisecond
	fewConns = maxRequests
)

// keepAlive returns settings that detect within half a minute that a peer has vanished from the
// network, also while a poll is held open.
func keepAlive() net.KeepAliveConfig {
	return net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3}
}

// detectVanished has the kernel close the connection when the peer has vanished from the network. If it
// fails, the kernel does so later.
func detectVanished(conn *net.TCPConn) {
	_ = conn.SetKeepAliveConfig(keepAlive())

	// While the peer has not acknowledged an answer, the kernel sends no keep-alive, and would repeat
	// the answer for a quarter of an hour: tcp(7), TCP_USER_TIMEOUT.
	_ = sockets.Control(conn, func(fd int) error {
		return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(vanishedAfter.Milliseconds()))
	})
}

const vanishedAfter = 25 * time.Second

// pooledListener adds each connection to the server's pool, and closes it when ctx is done.
type pooledListener struct {
	net.Listener
	server *Server
	ctx    context.Context
}

// Accept implements net.Listener, and returns a *rawConn. It adds the connection to a group of the pool by
// its source address, which limits their number, and chooses the queue for its handshake. The connection is
// closed after strangerLife, unless it shows a member's certificate.
func (l *pooledListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	limitUnsent(conn)
	if tcp, ok := conn.(*net.TCPConn); ok {
		detectVanished(tcp)
	}
	from := sockets.Peer(conn)
	p := &rawConn{server: l.server}
	groupAt := func(who string) sockets.Group {
		return sockets.Group{Name: who + " at " + from.String(), Limit: maxAddress}
	}
	switch member := l.server.backend().MemberAt(from); {
	case member && sockets.IsReserved(conn): // root on a member: a group of its own, and no queue
		p.Conn = l.server.pool.Add(conn, groupAt("root"))
	case member: // any user on a member: strangers elsewhere cannot displace it
		p.Conn = l.server.pool.Add(conn, groupAt("anybody"))
		p.queue = "handshake at " + from.String()
	default:
		p.Conn = l.server.pool.Add(conn, sockets.From(from, maxAddress, maxStrangers))
		if p.queue = "handshake"; p.FromNet() > fewConns {
			p.queue = "handshake of many"
		}
	}
	p.life = time.AfterFunc(strangerLife, func() { p.Conn.Close() })
	// By itself TLS waits 5 s for a peer that does not read.
	p.served = context.AfterFunc(l.ctx, func() { p.Conn.Close() })
	return p, nil
}

// rawConn is a connection below TLS.
type rawConn struct {
	*sockets.Conn
	server *Server
	life   *time.Timer            // closes the connection of a stranger
	served func() bool            // cancels the closing of the connection at the server's end
	sent   int                    // bytes that were read before the first request
	asked  bool                   // the first request is complete
	member bool                   // it has been a member's
	queue  string                 // the semaphore for the steps of its handshake; "": it does not wait
	step   atomic.Pointer[func()] // ends the present step; nil: there is none

	shown   *x509.Certificate // in the current request; nil: none
	node    string            // that the certificate is for
	refused error             // why the certificate is not a member's
}

// Read implements net.Conn. It limits the bytes before the first request. During a handshake that has a
// queue, it waits for a place there after the data has arrived, and holds that until the next read or write.
// So strangers leave some processor time for members, and a silent peer holds no place.
func (p *rawConn) Read(b []byte) (int, error) {
	p.endStep()
	// The pool may close a stranger's connection while it waits for data.
	if !p.member {
		p.Idle.Store(true)
		defer p.Idle.Store(false)
	}
	n, err := p.Conn.Read(b)
	if !p.asked {
		if p.sent += n; p.sent > maxOpening {
			return 0, errOpening
		}
	}
	if p.queue != "" && err == nil {
		done, ok := p.server.limits.acquire(p.Closed, p.queue, handshakes())
		if !ok {
			return 0, net.ErrClosed
		}
		begun := p.server.Now()
		end := func() { time.AfterFunc(min(rest*p.server.Now().Sub(begun), maxRest), done) }
		p.step.Store(&end)
	}
	return n, err
}

// handshakes returns the number of processors that strangers' handshakes use at a time.
func handshakes() int { return max(1, runtime.GOMAXPROCS(0)/2) }

var errOpening = fmt.Errorf("no request within %d bytes", maxOpening)

// Write implements net.Conn.
func (p *rawConn) Write(b []byte) (int, error) {
	p.endStep()
	return p.Conn.Write(b)
}

func (p *rawConn) endStep() {
	if done := p.step.Swap(nil); done != nil {
		(*done)()
	}
}

// Close implements net.Conn.
func (p *rawConn) Close() error {
	p.life.Stop()
	p.served()
	return p.Conn.Close()
}

// trackConn implements http.Server's ConnState; ctx is the server's. When the headers of a request have been
// read (StateActive), it verifies the client certificate, and saves the result in the rawConn for the
// handler. A member's connection moves to its node's group of the pool. It counts as idle between requests,
// but not while a poll is held open.
func (s *Server) trackConn(ctx context.Context, conn net.Conn, state http.ConnState) {
	p := peerOf(conn)
	p.endStep()
	if state == http.StateActive {
		p.asked, p.queue = true, ""
		if chain := conn.(*tls.Conn).ConnectionState().PeerCertificates; len(chain) > 0 {
			p.shown = chain[0]
		}
		var der []byte
		if p.shown != nil {
			der = p.shown.Raw
		}
		m, err := verify(&s.verifier, s.CA, der, s.Now())
		if err == nil {
			err = s.backend().Authenticate(ctx, m.ID, p.shown)
			if cluster.ReasonOf(err) == cluster.RefusedReplaced {
				s.backend().Refused(m.ID, err)
			}
		}
		p.node, p.refused = m.ID, err
		if err == nil && !p.member {
			p.member = true
			p.life.Stop()
			p.Move(sockets.Group{Name: "node " + p.node, Limit: maxNode})
		}
	}
	if p.member {
		p.Idle.Store(state == http.StateIdle)
	}
}

func peerOf(conn net.Conn) *rawConn { return conn.(*tls.Conn).NetConn().(*rawConn) }

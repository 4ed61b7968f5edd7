package api

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// Limits on what iwx-queued accepts from iwx-api, beside the limit of each body. iwx-api stays
// below them by its own limits, unless an attacker controls it.
const (
	maxCalls     = 2 * maxNode // of one node at a time: a call can outlive its connection for a moment
	maxBodyBytes = 256 << 20   // bytes of the bodies of all running calls
	maxReason    = 1000        // bytes of the reason of a refusal

	// connectPause limits how often iwx-api connects.
	connectPause = 20 * time.Millisecond
)

// Backend answers in iwx-queued, which has the state and the keys, the requests that iwx-api
// forwards. It does not trust iwx-api: it verifies the certificate, whether that is still in use,
// and all limits. Only the source address, and the time when a request to join began, it has to
// take from iwx-api.
type Backend struct {
	Rules Rules
	CA    *x509.Certificate
	Users []uint32 // user ids that may connect
	Now   func() time.Time
	Log   *slog.Logger

	verifier pki.Verifier
	limits   semaphores

	mu       sync.Mutex
	offer    wireOffer
	revision uint64        // of wireOffer
	changed  chan struct{} // closed by the next Offer

	served atomic.Int32 // open connections
}

// Offer holds what iwx-api serves, and with which certificate.
type Offer struct {
	Creds     *pki.Credentials // of the manager
	Listeners map[netip.AddrPort]*net.TCPListener
	Members   []cluster.Registration
	Claim     *cluster.Claim
	Level     string // of the log
}

// wireOffer is an Offer in the form that is sent.
type wireOffer struct {
	settings  []byte
	listeners []*net.TCPListener
	members   []memberKeys
	listen    []netip.AddrPort
	leaf      *x509.Certificate
	level     string
	claim     *cluster.Claim
}

// memberKeys holds what iwx-api needs of a node. A change of any field gives a new revision.
type memberKeys struct {
	id                          string
	membership                  cluster.Membership
	serial, former, rekey       string
	address, connects, formerly netip.Addr
}

// is reports whether two offers are the same. It is called at every change of the state.
func (o *wireOffer) is(other *wireOffer) bool {
	return o.leaf == other.leaf && o.claim == other.claim && o.level == other.level && slices.Equal(o.listen, other.listen) && slices.Equal(o.members, other.members)
}

// Offer sends iwx-api new settings, unless they are the same as the last ones. The caller keeps the listeners
// open until it has called Offer without them.
func (b *Backend) Offer(o Offer) error {
	next := wireOffer{leaf: o.Creds.Leaf(), claim: o.Claim, level: o.Level, listen: slices.SortedFunc(maps.Keys(o.Listeners), netip.AddrPort.Compare)}
	for _, n := range o.Members {
		next.members = append(next.members, memberKeys{
			n.ID, n.Membership, n.Certificate.Serial, n.FormerSerial, n.Orders.Rekey, n.Address, n.SourceAddr, n.FormerAddr,
		})
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.changed != nil && next.is(&b.offer) {
		return nil
	}
	b.revision++
	s := apiSettings{CA: b.CA.Raw, Claim: o.Claim, Level: o.Level, Listen: next.listen, Revision: b.revision}
	for _, m := range next.members {
		s.Members = append(s.Members, lists.Filter([]netip.Addr{m.address, m.connects, m.formerly}, netip.Addr.IsValid)...)
	}
	next.listeners = lists.Map(next.listen, func(at netip.AddrPort) *net.TCPListener { return o.Listeners[at] })
	var err error
	if s.Serve, err = o.Creds.Pair(); err != nil {
		return err
	}
	if next.settings, err = json.Marshal(s); err != nil {
		return err
	}
	b.offer = next
	if b.changed != nil {
		close(b.changed)
	}
	b.changed = make(chan struct{})
	return nil
}

// Served reports whether an iwx-api is connected.
func (b *Backend) Served() bool { return b.served.Load() > 0 }

// Listen creates the socket for iwx-api in dir, which exists, with access for the owner and the group. It
// replaces a socket that an earlier process has left.
func Listen(dir string, group int) (*net.UnixListener, error) {
	l, err := sockets.ListenUnix(dir, socketName)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, socketName)
	err = os.Chown(path, -1, group)
	if err == nil {
		err = os.Chmod(path, 0o660)
	}
	if err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// Serve answers requests on the socket until ctx ends, and returns when nothing uses the rules any
// more. Call Offer first. It serves one iwx-api at a time, the last that has connected.
func (b *Backend) Serve(ctx context.Context, l *net.UnixListener) error {
	defer l.Close()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	var sessions sync.WaitGroup
	defer sessions.Wait()
	endSession := func() {}
	defer func() { endSession() }()
	for {
		conn, err := l.AcceptUnix()
		if ctx.Err() != nil {
			if conn != nil {
				conn.Close()
			}
			return nil
		}
		// Refuse a process of a user who is not in Users.
		var peer *unix.Ucred
		if err == nil {
			peer, err = sockets.PeerProcess(conn)
		}
		if err == nil && !slices.Contains(b.Users, peer.Uid) {
			err = fmt.Errorf("process %d belongs to user %d", peer.Pid, peer.Uid)
		}
		if err != nil {
			if conn != nil {
				conn.Close()
			}
			b.Log.Warn("refused a connection from iwx-api", "error", err)
		} else {
			endSession()
			sessionCtx, cancel := context.WithCancel(ctx)
			endSession = cancel
			sessions.Go(func() {
				defer cancel()
				_ = panics.Try(b.Log, "connection from iwx-api", func() error { b.session(sessionCtx, conn); return nil })
			})
		}
		_ = wait.Sleep(ctx, connectPause)
	}
}

// session is one connection of iwx-api.
type session struct {
	*Backend
	link *link

	mu        sync.Mutex
	calls     map[uint64]context.CancelFunc
	by        map[string]int  // number of running calls by node, "" for strangers
	known     map[string]bool // nodes whose certificate was verified
	bodyBytes int             // bytes of the bodies of these calls
}

// session serves one connection of iwx-api until ctx or the connection ends, and waits for its calls.
func (b *Backend) session(ctx context.Context, conn *net.UnixConn) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer conn.Close()
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	s := &session{Backend: b, link: newLink(conn, b.Now), calls: map[uint64]context.CancelFunc{}, by: map[string]int{}, known: map[string]bool{}}
	running.Go(func() {
		_ = panics.Try(b.Log, "iwx-api settings", func() error { s.offers(ctx); return nil })
	})
	b.served.Add(1)
	defer b.served.Add(-1)
	for ctx.Err() == nil {
		if err := s.next(ctx, &running); err != nil {
			if ctx.Err() == nil && !errors.Is(err, io.EOF) {
				b.Log.Warn("closed the connection from iwx-api", "error", err)
			}
			return
		}
	}
}

// offers sends iwx-api the settings with the listening sockets, at once and whenever they change, until ctx
// ends.
func (s *session) offers(ctx context.Context) {
	for {
		s.Backend.mu.Lock()
		offer, changed := s.offer, s.changed
		s.Backend.mu.Unlock()

		// Make the sockets listen again, as an earlier iwx-api may have shut them down.
		var list []syscall.Conn
		var err error
		for _, l := range offer.listeners {
			if err = sockets.Control(l, func(fd int) error { return unix.Listen(fd, backlog) }); err != nil {
				break
			}
			list = append(list, l)
		}
		if err == nil {
			if err = s.link.send(&answerHead{Files: len(list)}, offer.settings, list...); err != nil {
				s.link.conn.Close()
				return
			}
		} else if !errors.Is(err, net.ErrClosed) { // if closed, another offer follows
			s.Log.Error("cannot listen again", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// backlog is the most that the kernel allows, see listen(2).
const backlog = 1<<16 - 1

// next reads one message of iwx-api. It handles a cancellation or a notice itself, and answers a call in a
// goroutine of running. An error ends the connection.
func (s *session) next(ctx context.Context, running *sync.WaitGroup) error {
	q := &question{}
	length, err := s.link.readHead(q)
	if err != nil {
		return err
	}
	if limit := maxBody(q.Path) + maxHead; int64(length) > limit { // maxHead: iwx-api adds the fields that an earlier version leaves out
		return fmt.Errorf("request body of %d bytes exceeds the limit of %d", length, limit)
	}
	switch q.Path {
	case pathEnd:
		s.mu.Lock()
		defer s.mu.Unlock()
		if cancel := s.calls[q.Call]; cancel != nil {
			cancel()
		}
		return nil
	case pathRefused, pathProgress: // what iwx-api reports about a member
		why, err := s.link.readBody(length)
		if err != nil {
			return err
		}
		s.mu.Lock()
		known := s.known[q.Name]
		s.mu.Unlock()
		switch {
		case !known: // else iwx-api could fill the memory with invented names
		case q.Path == pathRefused:
			s.Rules.Refused(q.Name, errors.New(strings.ToValidUTF8(string(why[:min(len(why), maxReason)]), "")))
		case isSource(q.Remote):
			s.Rules.NoteProgress(q.Name, q.Remote)
		}
		return nil
	}
	q.from, err = s.from(q)
	if err == nil {
		ctx, err = s.begin(ctx, q, length)
	}
	if err != nil { // the next message follows the body
		if _, failed := s.link.in.Discard(length); failed != nil {
			return failed
		}
		return s.send(q, nil, err)
	}
	body, err := s.link.readBody(length)
	if err != nil {
		return err
	}
	running.Go(func() {
		defer s.done(q, length)
		_ = panics.Try(s.Log, fmt.Sprintf("request %q", q.Path), func() error { return s.answer(ctx, q, body) })
	})
	return nil
}

// from verifies the request's certificate, and returns its node. Requests to join need none, and get the zero
// Member.
func (s *session) from(q *question) (m pki.Member, err error) {
	switch q.Path {
	case pathMayJoin, cluster.PathJoin:
		return m, nil
	}
	if m, err = verify(&s.verifier, s.CA, q.Certificate, s.Now()); err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.known[m.ID] = true
	}
	return m, err
}

// isSource reports whether a peer can connect from the address.
func isSource(addr netip.Addr) bool {
	return addr.IsValid() && !addr.Is4In6() && !addr.IsUnspecified() && !addr.IsMulticast() && len(addr.Zone()) < unix.IFNAMSIZ &&
		!strings.ContainsFunc(addr.Zone(), func(r rune) bool { return r <= ' ' || r > '~' })
}

// begin registers a call with a body of length bytes, and returns its context. It refuses the call if its
// number is in use, or the limit of calls or bytes is reached. Call done when it has ended.
func (s *session) begin(ctx context.Context, q *question, length int) (context.Context, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	node, limit := q.from.ID, maxCalls
	if node == "" {
		limit = 2 * maxStrangers
	}
	if s.calls[q.Call] != nil || s.by[node] >= limit || s.bodyBytes+length > maxBodyBytes {
		return ctx, cluster.Refuse(cluster.RefusedLimit, "", "too many concurrent requests")
	}
	ctx, cancel := context.WithCancel(ctx)
	s.calls[q.Call] = cancel
	s.by[node]++
	s.bodyBytes += length
	return ctx, nil
}

// done cancels the context of a call, and undoes begin.
func (s *session) done(q *question, length int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[q.Call]()
	delete(s.calls, q.Call)
	if s.by[q.from.ID]--; s.by[q.from.ID] == 0 {
		delete(s.by, q.from.ID)
	}
	s.bodyBytes -= length
}

// answer runs a call and sends its answer, unless the call was cancelled. A node gets one large page of the
// log at a time: answer then blocks until iwx-api ends the call, when the node has received the page.
func (s *session) answer(ctx context.Context, q *question, body []byte) error {
	var a *answerHead
	err := panics.Try(s.Log, fmt.Sprintf("request %q", q.Path), func() (err error) { a, err = s.do(ctx, q, body); return err })
	if a != nil && a.file != nil {
		defer a.file.Close()
	}
	if ctx.Err() != nil {
		return nil
	}
	if err != nil || !q.needsEnd(a) {
		return s.send(q, a, err)
	}
	done, ok := s.limits.acquire(ctx.Done(), q.from.ID+" page", 1)
	if !ok {
		return nil
	}
	defer done()
	a.NeedsEnd = true
	err = s.send(q, a, nil)
	<-ctx.Done()
	return err
}

// send sends the answer to a call, or the refusal that err stands for.
func (s *session) send(q *question, a *answerHead, err error) error {
	if err != nil {
		a = &answerHead{Refusal: refusalOf(err, s.Log, q.Path)}
	}
	a.Call = q.Call
	if a.file != nil {
		a.Files = 1
		return s.link.send(a, nil, a.file)
	}
	return s.link.send(a, a.body)
}

// do checks a request's source address and certificate, and passes it to the rules. Apart from polls, it runs
// one request of a node for each path at a time, and maxParsed requests to join.
func (s *session) do(ctx context.Context, q *question, body []byte) (*answerHead, error) {
	if q.Remote = q.Remote.Unmap(); q.Remote.IsValid() && !isSource(q.Remote) {
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "invalid client address %.60q", q.Remote)
	}
	semaphoreName, limit := q.from.ID+" "+q.Path, 1
	switch q.Path {
	case pathMayJoin:
		invited, err := s.Rules.MayJoin(ctx, q.Remote, q.Name, q.Secret)
		return &answerHead{body: strconv.AppendBool(nil, invited)}, err
	case cluster.PathJoin:
		limit = maxParsed
	default:
		if err := s.Rules.Authenticate(ctx, q.from.ID, q.from.Certificate); err != nil || q.Path == pathAdmits {
			return &answerHead{}, err
		}
	}
	if q.Path != cluster.PathPoll {
		done, ok := s.limits.acquire(ctx.Done(), semaphoreName, limit)
		if !ok {
			return nil, ctx.Err()
		}
		defer done()
	}
	return direct{s.Rules}.ask(ctx, q, body)
}

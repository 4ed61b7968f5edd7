// Package api transports the messages of package cluster over HTTPS. It has the manager's
// server and the nodes' client. They use TLS 1.3, HTTP/1.1 and JSON. A node keeps up to three
// connections: one for the open poll, two for the rest. A fourth carries its channel, and a fifth its tunnel
// (package channel).
//
// Anybody can connect. For a peer without a member's certificate, the number and the life of
// its connections and the processor for its handshake are limited. Members never wait for such
// a peer.
//
// The package identifies the sender by the client certificate, at every request. The rules of
// package cluster decide about the answer.
//
// Anybody who finds a fault in the reading of requests would have the whole cluster, if the process
// that reads them had its keys. So a request passes two processes. Front and Server read it in iwx-api,
// which has no privileges, and forward it over a Unix socket to iwx-queued. There, Backend verifies the certificate and the
// limits again, and calls the Rules. iwx-queued holds the listening sockets, so connections wait
// while iwx-api restarts.
package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/mail"
	"iwx/lib/mail/guard"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// Limits of a request's headers and of its time. readWait is for a whole request, apart from
// the body of a node's request: see pace.
const (
	maxHeader = 16 << 10
	readWait  = 10 * time.Second
	writeWait = 30 * time.Second
	idleWait  = 3 * time.Minute
)

// Rules answers the requests. *cluster.Manager implements it.
type Rules interface {
	peerRules
	Hello(ctx context.Context, id string) (*cluster.Hello, error)
	Poll(ctx context.Context, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error)
	Tail(ctx context.Context, id string, remote netip.Addr, req *cluster.TailRequest) (*cluster.TailAnswer, error)
	Report(ctx context.Context, id string, remote netip.Addr, r *cluster.Report) error
	ReceivePulse(ctx context.Context, id string, remote netip.Addr, req *cluster.PulseRequest) (cluster.PulseAnswer, error)
	ReceiveTraffic(ctx context.Context, id string, remote netip.Addr, req *cluster.TrafficRequest) error
	Reload(ctx context.Context, id string, req *cluster.ReloadRequest) (*cluster.ReloadAnswer, error)
	Join(ctx context.Context, remote netip.Addr, req *cluster.JoinRequest) (*cluster.JoinAnswer, error)
	Renew(ctx context.Context, id string, shown *x509.Certificate, req *cluster.RenewRequest) (*cluster.RenewAnswer, error)
	Leave(ctx context.Context, id string, shown *x509.Certificate, req *cluster.LeaveRequest) error
	Fence(ctx context.Context, id string, req *cluster.TailRequest) error
	Backup(ctx context.Context, id, name string) (f *os.File, size int64, err error)
	Certificate(ctx context.Context, node, digest string) (*cluster.SiteCertificate, error)
	Secrets(ctx context.Context, id, name string) (*cluster.Secrets, error)
	Mail(ctx context.Context, id string) (*mail.Directory, error)
	MailGuard(ctx context.Context, id string, q *guard.Question) (*guard.Answer, error)
	OpenMirror(ctx context.Context, id string, shown *x509.Certificate, req *cluster.MirrorRequest) (*os.File, error)
	OpenChannel(ctx context.Context, id string, remote netip.Addr, req *cluster.ChannelRequest) (*os.File, error)
}

// peerRules decide about peers before their requests are read.
type peerRules interface {
	MemberAt(addr netip.Addr) bool // whether it is the address of a member
	MayJoin(ctx context.Context, remote netip.Addr, tokenID string, secret []byte) (invited bool, err error)
	Authenticate(ctx context.Context, id string, shown *x509.Certificate) error // why a node is refused, nil for a member
	Refused(id string, why error)                                               // something that the node sent was refused
	NoteProgress(id string, remote netip.Addr)                                  // a node is receiving or sending a large body
}

// Server is the manager's API.
type Server struct {
	Rules Rules
	CA    *x509.Certificate
	Creds *pki.Credentials // the manager's own certificate
	Now   func() time.Time
	Log   *slog.Logger

	remote   *remote // iwx-queued, which has the rules; nil: Rules are in this process
	pool     sockets.Pool
	limits   semaphores
	verifier pki.Verifier
	claim    atomic.Pointer[cluster.Claim]
}

// backend answers requests: the rules in this process, or iwx-queued.
type backend interface {
	peerRules
	ask(ctx context.Context, q *question, body []byte) (*answerHead, error)
}

func (s *Server) backend() backend {
	if s.remote != nil {
		return s.remote
	}
	return direct{s.Rules}
}

// Serve answers on the listener until ctx is done, and closes the listener. It cuts off the open
// requests, which the nodes repeat, and returns when no request uses the rules any more. Several
// listeners of one server share its limits.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	config := pki.ServerConfig(s.Creds, s.Now)
	config.NextProtos = []string{"http/1.1"}
	server := &http.Server{
		Handler:   panics.Handler(s.Log, s.handler()),
		TLSConfig: config,
		// This also limits the requests that http.Server answers by itself. Handlers that need
		// longer change the deadline.
		ReadTimeout:                  readWait,
		IdleTimeout:                  idleWait,
		MaxHeaderBytes:               maxHeader,
		DisableGeneralOptionsHandler: true,
		BaseContext:                  func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(ctx, peerKey{}, peerOf(conn))
		},
		ConnState:    func(conn net.Conn, state http.ConnState) { s.trackConn(ctx, conn, state) },
		TLSNextProto: map[string]func(*http.Server, *tls.Conn, http.Handler){}, // no HTTP/2
		ErrorLog:     panics.ErrorLog(s.Log),
	}
	return sockets.ServeHTTP(ctx, server, func() error { return server.ServeTLS(&pooledListener{l, s, ctx}, "", "") })
}

// peerKey is the key of a request's *rawConn in its context.
type peerKey struct{}

// route answers a request. node is the id of the member, "" for a stranger.
type route func(w http.ResponseWriter, r *http.Request, node string)

// handler routes the requests by method and path. It does not redirect similar paths, as http.ServeMux does.
// All routes except CA and join need a member's certificate, and only members can send several requests on
// one connection.
func (s *Server) handler() http.Handler {
	strangers := map[string]route{
		"GET " + cluster.PathCA:    s.answers(s.ca),
		"POST " + cluster.PathJoin: s.answers(s.join),
	}
	members := map[string]route{"GET " + cluster.PathBackup: s.backup}
	for _, path := range []string{cluster.PathMirror, cluster.PathSwitch, cluster.PathFeed, cluster.PathChannel} {
		members["POST "+path] = s.mirror
	}
	for _, path := range []string{cluster.PathHello, cluster.PathSite, cluster.PathSecrets, cluster.PathMail} {
		members["GET "+path] = s.answers(s.relay)
	}
	for _, path := range []string{
		cluster.PathPoll, cluster.PathReport, cluster.PathPulse, cluster.PathReload, cluster.PathRenew,
		cluster.PathFence, cluster.PathTail, cluster.PathLeave, cluster.PathTraffic, cluster.PathGuard,
	} {
		members["POST "+path] = s.answers(s.relay)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path := r.URL.Path
		for _, prefix := range []string{cluster.PathBackup, cluster.PathSite, cluster.PathSecrets} { // a name follows
			if name, is := strings.CutPrefix(path, prefix); is {
				path = prefix
				r.SetPathValue("name", name)
				r.SetPathValue("path", prefix)
			}
		}
		w.Header().Set("Connection", "close")
		if answer := strangers[r.Method+" "+path]; answer != nil {
			answer(w, r, "")
			return
		}
		answer := members[r.Method+" "+path]
		if answer == nil {
			s.write(w, http.StatusNotFound, cluster.Refuse(cluster.RefusedMalformed, "", "not found: %.80q", r.URL.Path))
			return
		}
		p := r.Context().Value(peerKey{}).(*rawConn)
		if p.refused != nil {
			s.refuseError(w, r, p.refused)
			return
		}
		w.Header().Del("Connection")
		s.member(w, r, p.node, path, answer)
	})
}

// verify returns the node that a certificate in DER is for.
func verify(v *pki.Verifier, ca *x509.Certificate, der []byte, now time.Time) (pki.Member, error) {
	m, err := v.Verify(ca, der, now)
	if err == nil {
		return m, nil
	}
	hint := cmp.Or(fault.HintOf(err), "this server's certificate does not belong to this cluster; see iwx-cluster-setup status")
	return m, cluster.Refuse(cluster.RefusedCert, hint, "%v", err)
}

// member passes a member's request to its route, one at a time for each node and path, except for polls,
// which stay open. The body is not read yet.
func (s *Server) member(w http.ResponseWriter, r *http.Request, node, path string, answer route) {
	if r.ContentLength == 0 { // there is nothing to read, and a deadline would cut off a long answer
		if err := http.NewResponseController(w).SetReadDeadline(time.Time{}); err != nil {
			s.Log.Error("cannot remove a read deadline", "error", err)
		}
	}
	if uri := r.URL.RequestURI(); uri == pathExpress || uri == pathTunnel { // These must not wait for the mirror or the channel.
		path = uri
	}
	if path != cluster.PathPoll {
		done, ok := s.limits.acquire(r.Context().Done(), node+" "+path, 1)
		if !ok {
			panic(http.ErrAbortHandler) // the peer is gone
		}
		defer done()
	}
	answer(w, r, node)
}

// call is a request that the server answers.
type call struct {
	*http.Request
	server *Server
	node   string // id; "" for a stranger
	limit  http.ResponseWriter
}

// answerer answers a call, in JSON.
type answerer func(c *call) (json.RawMessage, error)

func (s *Server) answers(answer answerer) route {
	return func(w http.ResponseWriter, r *http.Request, node string) { s.answer(w, r, node, answer) }
}

// answer calls the answerer, and sends its result or refusal. node is "" for a stranger. For a node, the
// deadlines of both bodies are extended while they make progress.
func (s *Server) answer(w http.ResponseWriter, r *http.Request, node string, answer answerer) {
	control := http.NewResponseController(w)
	r.Body = http.MaxBytesReader(w, r.Body, maxBody(r.URL.Path))
	c := &call{Request: r, server: s, node: node, limit: w}
	renew := func() error { return control.SetReadDeadline(s.Now().Add(progressWait)) }
	if node != "" && r.ContentLength != 0 {
		r.Body = &pacedReader{ReadCloser: r.Body, pace: pace{renew: renew, onProgress: c.noteProgress}}
	}
	result, err := answer(c)
	if cluster.ReasonOf(err) == "" && r.Context().Err() != nil {
		// The peer is gone, or the daemon ends. Returning would send an empty 200, which
		// says that a report is saved.
		panic(http.ErrAbortHandler)
	}
	if err != nil {
		if node != "" && cluster.ReasonOf(err) == cluster.RefusedMalformed {
			s.backend().Refused(node, err)
		}
		s.refuseError(w, r, err)
		return
	}
	if node == "" {
		s.write(w, http.StatusOK, result)
		return
	}

	// A node may take any time for its answer while it makes progress.
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(result)))
	w.WriteHeader(http.StatusOK)
	renew = func() error { return control.SetWriteDeadline(s.Now().Add(progressWait)) }
	_, _ = (&pacedWriter{Writer: w, pace: pace{renew: renew, onProgress: c.noteProgress}}).Write(result) // if the peer is gone, it asks again
}

// remote returns the address that the request comes from.
func (c *call) remote() netip.Addr { return sockets.Peer(c.Context().Value(peerKey{}).(*rawConn)) }

// noteProgress records that the node is receiving or sending a large body.
func (c *call) noteProgress() { c.server.backend().NoteProgress(c.node, c.remote()) }

// ca returns the certificate of the cluster's CA, which anybody may ask for.
func (s *Server) ca(*call) (json.RawMessage, error) {
	id, err := pki.ClusterID(s.CA)
	if err != nil {
		return nil, err
	}
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.CA.Raw})
	return json.Marshal(&cluster.CAAnswer{ClusterID: id, CA: string(ca), Time: s.Now().UnixMilli(), Claim: s.claim.Load()})
}

// join forwards a request to join. It reads the body only if the server may try to join, and a large one only
// if the server has shown a token.
func (s *Server) join(c *call) (json.RawMessage, error) {
	begun := s.Now()
	id, secret, _ := c.BasicAuth()
	key, _ := hex.DecodeString(secret) // an invalid one is not that of a token
	invited, err := s.backend().MayJoin(c.Context(), c.remote(), id, key)
	if err != nil {
		return nil, err
	}
	p := c.Context().Value(peerKey{}).(*rawConn)
	if invited { // a group of its own, so that strangers cannot displace the connection
		p.Move(sockets.Group{Name: "token " + id, Limit: maxNode})
	} else {
		c.Body = http.MaxBytesReader(c.limit, c.Body, maxStranger)
	}
	body, err := c.readBody()
	if err != nil {
		return nil, err
	}
	if body, err = s.plain(c, body); err != nil {
		return nil, err
	}
	if invited { // the answer may take a while: the accounts of both servers are compared
		p.life.Reset(joinLife)
	}
	a, err := s.backend().ask(c.Context(), &question{Path: cluster.PathJoin, Remote: c.remote(), Begun: begun}, body)
	if err != nil {
		return nil, err
	}
	return a.body, nil
}

// plain decodes a stranger's request to join and encodes it again, so that iwx-queued never
// parses a text that a stranger has written.
func (s *Server) plain(c *call, body []byte) ([]byte, error) {
	done, ok := s.limits.acquire(c.Context().Done(), "stranger's body", maxParsed)
	if !ok {
		return nil, c.Context().Err()
	}
	defer done()
	var req cluster.JoinRequest
	if err := parse(body, &req); err != nil {
		return nil, err
	}
	return json.Marshal(&req)
}

// relay forwards a member's request to the backend, and returns the answer. Only one large page of the log is
// sent to a node at a time.
func (s *Server) relay(c *call) (json.RawMessage, error) {
	body, err := c.readBody()
	if err != nil {
		return nil, err
	}
	q := c.question()
	a, err := s.backend().ask(c.Context(), q, body)
	if err != nil {
		return nil, err
	}
	if q.needsEnd(a) { // one at a time for each node
		done, ok := s.limits.acquire(c.Context().Done(), c.node+" page", 1)
		if !ok {
			return nil, c.Context().Err()
		}
		context.AfterFunc(c.Context(), done) // when it is sent
	}
	return a.body, nil
}

// question returns the member's request for the backend.
func (c *call) question() *question {
	p := c.Context().Value(peerKey{}).(*rawConn)
	q := &question{Path: c.URL.Path, Remote: c.remote(), from: pki.Member{ID: c.node, Certificate: p.shown}}
	if path := c.PathValue("path"); path != "" {
		q.Path, q.Name = path, c.PathValue("name")
	}
	return q
}

// refuseError sends err as a refusal, with the HTTP status for its reason. It logs an error that is no
// refusal.
func (s *Server) refuseError(w http.ResponseWriter, r *http.Request, err error) {
	refusal := refusalOf(err, s.Log, r.URL.Path)
	status := http.StatusForbidden
	switch refusal.Reason {
	case cluster.RefusedLimit:
		status = http.StatusTooManyRequests
	case cluster.RefusedMalformed:
		status = http.StatusBadRequest
	case cluster.RefusedChecks, cluster.RefusedClone:
		status = http.StatusConflict
	case cluster.RefusedFailed:
		status = http.StatusInternalServerError
	}
	s.write(w, status, refusal)
}

// refusalOf returns err if it is a refusal. Else it logs err, and returns a refusal for it.
func refusalOf(err error, log *slog.Logger, path string) *cluster.Refusal {
	refusal, ok := errors.AsType[*cluster.Refusal](err)
	if !ok {
		log.Error("a request failed", "path", path, "error", err)
		refusal = cluster.Refuse(cluster.RefusedFailed, fault.HintOf(err), "the manager cannot handle the request: %v", err)
	}
	return refusal
}

// write sends an answer with a new deadline: the one of an earlier request on the connection may
// have passed.
func (s *Server) write(w http.ResponseWriter, status int, body any) {
	if err := http.NewResponseController(w).SetWriteDeadline(s.Now().Add(writeWait)); err != nil {
		s.Log.Error("cannot set a write deadline", "error", err)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the peer may be gone, and asks again
}

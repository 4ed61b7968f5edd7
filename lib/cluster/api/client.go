package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/mail"
	"iwx/lib/mail/guard"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sockets"
)

// Timeouts of a client, from the end of the request to the beginning of the answer. A poll adds
// its own wait. Bodies have their own deadlines: see pace.
const (
	dialWait   = 5 * time.Second
	callWait   = 20 * time.Second
	pollGrace  = 15 * time.Second
	backupWait = 10 * time.Minute // others may come first: see maxTransfers
)

// maxRequests limits the connections of a client. Upgraded ones, such as the mirror's, do not count.
const maxRequests = 4

// maxAnswer limits the size of an answer: a page with one entry of the largest size, in base64.
const maxAnswer = 16 << 20

// Client sends requests to the manager. It is safe for concurrent use.
type Client struct {
	Verifier *cluster.Verifier // nil: answers are not verified

	addresses managerAddresses
	http      *http.Client
	shown     func(*tls.CertificateRequestInfo) (*tls.Certificate, error) // nil: none

	signing sync.Mutex

	mu        sync.Mutex
	leaf      *x509.Certificate // of the open connections
	transport *http.Transport
}

// NewClient returns a client of the manager. It tries the addresses in order, and accepts the
// server that config accepts (pki.ClientConfig). Connections come from the local address, if it
// is valid.
func NewClient(managers []netip.AddrPort, local netip.Addr, config *tls.Config) *Client {
	dialer := &sockets.Dialer{Dialer: net.Dialer{KeepAliveConfig: keepAlive()}}
	if local.IsValid() {
		dialer.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(local, 0))
	}
	c := &Client{addresses: managerAddresses{connect: dialer.DialContext, config: config}}
	c.addresses.set(managers)
	c.shown = config.GetClientCertificate
	c.transport = &http.Transport{
		DialTLSContext:      c.addresses.dial,
		MaxIdleConnsPerHost: 3, // the poll, the reports, the pulse
		MaxConnsPerHost:     maxRequests,
		DisableCompression:  true,
	}
	c.http = &http.Client{
		Transport: c,
		// A manager never redirects, and a token must not go elsewhere.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c
}

// SetManagers replaces the manager's addresses. Open connections stay in use.
func (c *Client) SetManagers(managers []netip.AddrPort) { c.addresses.set(managers) }

// Close ends idle connections.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.transport.CloseIdleConnections()
}

// RoundTrip implements http.RoundTripper. After a renewal of the client's certificate it uses new
// connections: the manager refuses the former certificate once the new one is in use.
func (c *Client) RoundTrip(r *http.Request) (*http.Response, error) {
	return c.current().RoundTrip(r)
}

// current returns the transport for the present client certificate. After a renewal it makes a new one, so
// that no connection with the former certificate is reused.
func (c *Client) current() *http.Transport {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shown == nil {
		return c.transport
	}
	certificate, err := c.shown(nil)
	if err != nil || certificate.Leaf == nil || certificate.Leaf.Equal(c.leaf) {
		return c.transport
	}
	if c.leaf != nil {
		c.transport.CloseIdleConnections()
		c.transport = c.transport.Clone()
	}
	c.leaf = certificate.Leaf
	return c.transport
}

// nonce returns a nonce, which makes the manager sign its answer; "" without a Verifier.
func (c *Client) nonce() string {
	if c.Verifier == nil {
		return ""
	}
	return pki.NewID()
}

// Poll asks for the records after the request's position; see cluster.Manager.Poll.
func (c *Client) Poll(ctx context.Context, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
	asked, answer := *req, &cluster.PollAnswer{}
	asked.Nonce = c.nonce()
	wait := time.Duration(req.Wait)*time.Millisecond + pollGrace
	if err := c.call(ctx, wait, http.MethodPost, cluster.PathPoll, &asked, answer); err != nil {
		return nil, err
	}
	return cluster.Verified(c.Verifier, &asked, answer)
}

// Report sends the node's status and the results of attempts.
func (c *Client) Report(ctx context.Context, report *cluster.Report) error {
	return c.brief(ctx, http.MethodPost, cluster.PathReport, report, nil)
}

// Pulse sends the state of this node's listening sockets.
func (c *Client) Pulse(ctx context.Context, req *cluster.PulseRequest) (answer cluster.PulseAnswer, err error) {
	err = c.brief(ctx, http.MethodPost, cluster.PathPulse, req, &answer)
	return answer, err
}

// Traffic sends the requests for sites that this node has counted.
func (c *Client) Traffic(ctx context.Context, req *cluster.TrafficRequest) error {
	return c.brief(ctx, http.MethodPost, cluster.PathTraffic, req, nil)
}

// Reload asks whether this node may reload its web server, or reports that it has.
func (c *Client) Reload(ctx context.Context, req *cluster.ReloadRequest) (*cluster.ReloadAnswer, error) {
	asked, answer := *req, &cluster.ReloadAnswer{}
	asked.Nonce = c.nonce()
	if err := c.brief(ctx, http.MethodPost, cluster.PathReload, &asked, answer); err != nil {
		return nil, err
	}
	return cluster.Verified(c.Verifier, &asked, answer)
}

// Tail sends the manager a page of this node's log.
func (c *Client) Tail(ctx context.Context, req *cluster.TailRequest) (*cluster.TailAnswer, error) {
	answer := &cluster.TailAnswer{}
	return answer, c.brief(ctx, http.MethodPost, cluster.PathTail, req, answer)
}

// Hello asks whether this node is a member.
func (c *Client) Hello(ctx context.Context) (*cluster.Hello, error) {
	hello := &cluster.Hello{}
	return hello, c.brief(ctx, http.MethodGet, cluster.PathHello, nil, hello)
}

// Certificate returns a certificate of a site with its key, as PEM; nil if no
// site has that one any more.
func (c *Client) Certificate(ctx context.Context, digest string) ([]byte, error) {
	answer := &cluster.SiteCertificate{}
	err := c.brief(ctx, http.MethodGet, cluster.PathSite+url.PathEscape(digest), nil, answer)
	return answer.PEM, err
}

// Secrets returns the secrets of a push, from one of its items on.
func (c *Client) Secrets(ctx context.Context, seq uint64, from int) (*cluster.Secrets, error) {
	answer := &cluster.Secrets{}
	return answer, c.brief(ctx, http.MethodGet, cluster.PathSecrets+cluster.SecretsName(seq, from), nil, answer)
}

// Contents returns the pushed files that have some short digests, of which there may be up to cluster.MaxDigests.
func (c *Client) Contents(ctx context.Context, digests [][]byte) (*cluster.Secrets, error) {
	answer := &cluster.Secrets{}
	return answer, c.brief(ctx, http.MethodGet, cluster.PathSecrets+cluster.ContentsName(digests), nil, answer)
}

// Mail returns the mail addresses of the cluster.
func (c *Client) Mail(ctx context.Context) (*mail.Directory, error) {
	answer := &mail.Directory{}
	return answer, c.brief(ctx, http.MethodGet, cluster.PathMail, nil, answer)
}

// MailGuard relays a question of this node's mail servers.
func (c *Client) MailGuard(ctx context.Context, q *guard.Question) (*guard.Answer, error) {
	answer := &guard.Answer{}
	return answer, c.brief(ctx, http.MethodPost, cluster.PathGuard, q, answer)
}

// Join asks to join the cluster with a token.
func (c *Client) Join(ctx context.Context, req *cluster.JoinRequest) (*cluster.JoinAnswer, error) {
	req, err := req.Sign()
	if err != nil {
		return nil, err
	}
	answer := &cluster.JoinAnswer{}
	if err := c.brief(ctx, http.MethodPost, cluster.PathJoin, req, answer); err != nil {
		return nil, err
	}
	return req.Verified(answer)
}

// Fence proves to a manager, with a page of this node's log, that another one has replaced it.
func (c *Client) Fence(ctx context.Context, req *cluster.TailRequest) error {
	return c.brief(ctx, http.MethodPost, cluster.PathFence, req, nil)
}

// Leave tells the manager that this node leaves the cluster.
func (c *Client) Leave(ctx context.Context) error {
	proof, err := c.signRequest(ctx, cluster.PathLeave, "")
	if err != nil {
		return err
	}
	return c.brief(ctx, http.MethodPost, cluster.PathLeave, &cluster.LeaveRequest{Proof: proof}, nil)
}

// signRequest fetches a challenge from the manager, and signs it with path and text, by the key of this
// node's certificate.
func (c *Client) signRequest(ctx context.Context, path, text string) ([]byte, error) {
	hello, err := c.Hello(ctx)
	if err != nil {
		return nil, err
	}
	certificate, err := c.shown(nil)
	if err != nil {
		return nil, err
	}
	return cluster.Prove(certificate, path, hello.Challenge, text)
}

// Renew gets a new certificate for the key that signed the request (DER).
func (c *Client) Renew(ctx context.Context, csr []byte) (*x509.Certificate, error) {
	req := &cluster.RenewRequest{CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})), Nonce: c.nonce()}
	var err error
	if req.Proof, err = c.signRequest(ctx, cluster.PathRenew, req.CSR); err != nil {
		return nil, err
	}
	answer := &cluster.RenewAnswer{}
	if err := c.brief(ctx, http.MethodPost, cluster.PathRenew, req, answer); err != nil {
		return nil, err
	}
	if answer, err = cluster.Verified(c.Verifier, req, answer); err != nil {
		return nil, err
	}
	return ParseCertificate(answer.Certificate)
}

// ParseCertificate reads the one certificate of a PEM text.
func ParseCertificate(text string) (*x509.Certificate, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, errors.New("the manager's response contains no certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

// FetchCA fetches the CA certificate from whichever server answers at the address: the caller compares it
// with a pin. ahead is how far the manager's clock is at least ahead of this one; it is negative if that is
// behind.
func FetchCA(ctx context.Context, manager netip.AddrPort, local netip.Addr, now func() time.Time) (ca *x509.Certificate, ahead time.Duration, err error) {
	c := NewClient([]netip.AddrPort{manager}, local, pki.FetchConfig())
	defer c.Close()
	answer := &cluster.CAAnswer{}
	began := now()
	if err := c.brief(ctx, http.MethodGet, cluster.PathCA, nil, answer); err != nil {
		return nil, 0, err
	}
	ended := now()
	// The manager has read its clock between the two.
	if at := time.UnixMilli(answer.Time); at.After(ended) {
		ahead = at.Sub(ended)
	} else if at.Before(began) {
		ahead = at.Sub(began)
	}
	ca, err = ParseCertificate(answer.CA)
	return ca, ahead, err
}

// FetchClaim returns the unverified claim of a manager, nil if it makes none. It fails unless the server has a
// manager's certificate from ca.
func FetchClaim(ctx context.Context, manager netip.AddrPort, local netip.Addr, ca *x509.Certificate, now func() time.Time) (*cluster.Claim, error) {
	config, err := pki.ClientConfig(ca, &pki.Credentials{}, now)
	if err != nil {
		return nil, err
	}
	c := NewClient([]netip.AddrPort{manager}, local, config)
	defer c.Close()
	var answer cluster.CAAnswer
	err = c.brief(ctx, http.MethodGet, cluster.PathCA, nil, &answer)
	return answer.Claim, err
}

// brief is call for a request that the manager answers at once.
func (c *Client) brief(ctx context.Context, method, path string, req, answer any) error {
	return c.call(ctx, callWait, method, path, req, answer)
}

// call sends a request and decodes the answer, which has to begin within wait. answer may be nil. The error
// can be a *cluster.Refusal.
func (c *Client) call(ctx context.Context, wait time.Duration, method, path string, req, answer any) error {
	response, err := c.send(ctx, wait, method, path, req)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	limited := io.LimitReader(response.Body, maxAnswer)
	if answer == nil {
		answer = &struct{}{} // the caller needs none
	}
	if err := json.NewDecoder(limited).Decode(answer); err != nil {
		return c.unreachableError(response.Request.Context(), fmt.Errorf("cannot read its response: %w", err))
	}
	return nil
}

// send is sendOnce, and once more if this client's certificate was renewed meanwhile.
func (c *Client) send(ctx context.Context, wait time.Duration, method, path string, req any) (*http.Response, error) {
	used := c.current()
	response, err := c.sendOnce(ctx, wait, method, path, req)
	if cluster.ReasonOf(err) == cluster.RefusedReplaced && c.current() != used {
		return c.sendOnce(ctx, wait, method, path, req)
	}
	return response, err
}

// sendOnce sends a request and returns the response, whose body the caller closes. A refusal is
// an error. The answer has to begin within wait after the end of the request. The bodies may take
// any time while they make progress.
func (c *Client) sendOnce(ctx context.Context, wait time.Duration, method, path string, req any) (*http.Response, error) {
	var body []byte
	if req != nil {
		var err error
		if body, err = json.Marshal(req); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	timeout := time.AfterFunc(wait, func() { cancel(os.ErrDeadlineExceeded) })
	end := func() {
		timeout.Stop()
		cancel(context.Canceled)
	}
	request, err := http.NewRequestWithContext(ctx, method, "https://manager"+path, bytes.NewReader(body))
	if err != nil {
		end()
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if join, ok := req.(*cluster.JoinRequest); ok { // the manager reads more from a server that has a token
		request.SetBasicAuth(join.TokenID, hex.EncodeToString(join.Invitation()))
	}
	// The timeout is extended whenever another minBytes of a body have been sent or received.
	upload := func() (io.ReadCloser, error) {
		renew := func() error { timeout.Reset(max(wait, progressWait)); return nil }
		return &pacedReader{ReadCloser: io.NopCloser(bytes.NewReader(body)), pace: pace{renew: renew, renewAt: minBytes}}, nil
	}
	if len(body) > minBytes {
		request.GetBody = upload // for a retry on another connection
		request.Body, _ = upload()
	}
	response, err := c.http.Do(request)
	if err != nil {
		defer end()
		return nil, c.unreachableError(ctx, err)
	}
	// After an upgrade, the body is the connection itself, and has no timeout.
	if conn, is := response.Body.(io.ReadWriteCloser); is && response.StatusCode == http.StatusSwitchingProtocols {
		timeout.Stop()
		context.AfterFunc(ctx, func() { conn.Close() }) // this context ends with the connection, the caller's may last
		response.Body = &connection{conn, end}
		return response, nil
	}
	response.Body = &answerBody{end: end, pacedReader: pacedReader{ReadCloser: response.Body, pace: pace{
		renew: func() error { timeout.Reset(progressWait); return nil },
	}}}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		refusal := &cluster.Refusal{}
		if err := json.NewDecoder(io.LimitReader(response.Body, maxAnswer)).Decode(refusal); err != nil || refusal.Reason == "" {
			return nil, fault.New(fault.Busy, "the server at %s is not an iwx manager: it responded with %s", c.addresses.String(), response.Status)
		}
		return nil, fault.Hint(refusal, "%s", refusal.Hint)
	}
	return response, nil
}

// unreachableError returns the error of a request that got no answer, with the reason in a few words.
func (c *Client) unreachableError(ctx context.Context, err error) error {
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, context.Canceled):
		return cause
	case cause != nil:
		err = cause
	}
	if certErr := (*tls.CertificateVerificationError)(nil); errors.As(err, &certErr) {
		return pki.ExplainManager(fmt.Errorf("the server at %s: %w", c.addresses.String(), certErr))
	}
	var netErr net.Error
	var opErr *net.OpError
	var urlErr *url.Error
	var notTLS tls.RecordHeaderError
	switch {
	case errors.As(err, &notTLS):
		err = errors.New("the server does not speak TLS")
	case errors.As(err, &netErr) && netErr.Timeout():
		err = errors.New("timed out waiting for a response")
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("it closed the connection")
	case errors.As(err, &opErr):
		err = opErr.Err
	case errors.As(err, &urlErr):
		err = urlErr.Err
	}
	return fault.Hint(
		fault.New(fault.Busy, "cannot reach the manager at %s: %w", c.addresses.String(), err),
		"check the daemon on the manager: systemctl status iwx-queued; check the network from here: ping %s", c.addresses.all()[0].Addr())
}

// addressWait limits the connection to one address of several.
const addressWait = 2 * time.Second

// managerAddresses has the addresses of the manager's API: several while the quorum IP moves.
// It begins with the last that worked.
type managerAddresses struct {
	connect func(ctx context.Context, network, address string) (net.Conn, error)
	config  *tls.Config

	mu   sync.Mutex
	list []netip.AddrPort
}

// set replaces the addresses. The next connection tries them in this order.
func (m *managerAddresses) set(list []netip.AddrPort) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.list = slices.Clone(list)
}

func (m *managerAddresses) all() []netip.AddrPort {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.list)
}

// String returns the addresses for messages.
func (m *managerAddresses) String() string {
	return lists.Join(m.all(), " or ", netip.AddrPort.String)
}

// dial implements http.Transport's DialTLSContext. It connects to the manager, whatever the
// address argument is. The error is that of the first address.
func (m *managerAddresses) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	list := m.all()
	limit := dialWait
	if len(list) > 1 {
		limit = addressWait
	}
	var first error
	for _, addr := range list {
		conn, err := m.connectTo(ctx, network, addr, limit)
		if err == nil {
			m.mu.Lock()
			if i := slices.Index(m.list, addr); i > 0 { // try it first the next time
				m.list = slices.Insert(slices.Delete(m.list, i, i+1), 0, addr)
			}
			m.mu.Unlock()
			return conn, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, first
}

// connectTo connects to one address, and fails unless the manager is there.
func (m *managerAddresses) connectTo(ctx context.Context, network string, addr netip.AddrPort, limit time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	raw, err := m.connect(ctx, network, addr.String())
	if err != nil {
		return nil, err
	}
	limitUnsent(raw)
	conn := tls.Client(raw, m.config)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}

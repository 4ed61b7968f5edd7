package api_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// memberPaths returns the paths that need a certificate, with their methods.
func memberPaths() map[string]string {
	return map[string]string{
		cluster.PathHello: http.MethodGet, cluster.PathPoll: http.MethodPost, cluster.PathReport: http.MethodPost,
		cluster.PathPulse: http.MethodPost, cluster.PathTraffic: http.MethodPost, cluster.PathReload: http.MethodPost, cluster.PathRenew: http.MethodPost, cluster.PathLeave: http.MethodPost, cluster.PathBackup + "x": http.MethodGet, cluster.PathMail: http.MethodGet,
	}
}

// send sends a request, and returns the status and the answer, which is short JSON.
func send(t *testing.T, c *http.Client, method, url string, body io.Reader) (int, *cluster.Refusal) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, body)
	must(t, err)
	res, err := c.Do(req)
	must(t, err)
	defer res.Body.Close()
	data, err := io.ReadAll(res.Body)
	must(t, err)
	if len(data) > 4096 || res.Header.Get("Content-Type") != "application/json" {
		t.Errorf("%s %s: %d bytes of %s", method, url, len(data), res.Header.Get("Content-Type"))
	}
	r := &cluster.Refusal{}
	if err := json.Unmarshal(data, r); err != nil {
		t.Errorf("%s %s: %v: %.200q", method, url, err, data)
	}
	return res.StatusCode, r
}

func TestOldTLS(t *testing.T) {
	t.Parallel()
	l := serve(t)
	dialer := &tls.Dialer{Config: &tls.Config{MaxVersion: tls.VersionTLS12, InsecureSkipVerify: true}}
	conn, err := dialer.DialContext(t.Context(), "tcp", l.at.String())
	if err == nil {
		conn.Close()
		t.Fatal("TLS 1.2 is spoken")
	}
	if !strings.Contains(err.Error(), "protocol version not supported") {
		t.Errorf("got %v", err)
	}
}

// TestCertificates: certificates that are not valid for this manager are refused with the reason,
// on every path of members.
func TestCertificates(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	id := m.answer.NodeID
	other, err := pki.NewCA(pki.NewID(), time.Now())
	must(t, err)
	twin, err := pki.NewCA(l.ca.ClusterID(), time.Now())
	must(t, err)
	old := time.Now().Add(-91 * 24 * time.Hour)
	stamp := func(at time.Time) string { return at.UTC().Format(time.RFC3339) }
	const notOurs = "this server's certificate does not belong to this cluster; see iwx-cluster-setup status"
	for _, tt := range []struct {
		name, message, hint string
		cert                *tls.Certificate
	}{
		{"none", "no client certificate", notOurs, nil},
		{"foreign CA", "certificate is not signed by the CA of this cluster", notOurs, node(t, twin, id, time.Now())},
		{"other cluster", "certificate belongs to another cluster, " + other.ClusterID(), notOurs, node(t, other, id, time.Now())},
		{"the manager's", "certificate is not a node certificate", notOurs, managers(t, l.ca)},
		{"expired", "certificate expired at " + stamp(old.Add(pki.LeafLife)),
			"rejoin the node (it keeps its position in the queue): on the manager, run iwx-node add NAME --rejoin, then run iwx-cluster-setup node here",
			node(t, l.ca, id, old)},
	} {
		client := raw(t, tt.cert)
		for path, method := range memberPaths() {
			status, r := send(t, client, method, l.url(path), strings.NewReader(`{"instance":"x"}`))
			if status != http.StatusForbidden || r.Reason != cluster.RefusedCert || r.Message != tt.message || r.Hint != tt.hint {
				t.Errorf("%s, %s: %d, %+v", tt.name, path, status, r)
			}
		}
	}
	_, err = m.poll(t.Context(), cluster.Position{}, 0)
	must(t, err)
	if n, err := l.member("web1"); err != nil || n.Refused != "" {
		t.Errorf("the member: %+v, %v", n, err)
	}
}

func node(t *testing.T, ca *pki.CA, id string, at time.Time) *tls.Certificate {
	t.Helper()
	key := newKey(t)
	csr, err := pki.NewCSR(key)
	must(t, err)
	cert, err := ca.SignNode(csr, id, at)
	must(t, err)
	return pair(cert, key)
}

func managers(t *testing.T, ca *pki.CA) *tls.Certificate {
	t.Helper()
	key := newKey(t)
	cert, err := ca.SignManager(key.Public(), time.Now())
	must(t, err)
	return pair(cert, key)
}

// TestStolenCertificate uses a member's certificate without its key.
func TestStolenCertificate(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	res, err := raw(t, pair(m.cert.Leaf, newKey(t))).Get(l.url(cluster.PathHello))
	if err == nil {
		res.Body.Close()
		t.Fatalf("answered %s", res.Status)
	}
}

// TestRefusedLargeReport: the client gets the reason although the manager has not read most of the
// report.
func TestRefusedLargeReport(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	c := l.client(m.local, pki.NewCredentials(node(t, l.ca, m.answer.NodeID, time.Now().Add(-91*24*time.Hour))))
	err := c.Report(t.Context(), &cluster.Report{Attempts: []cluster.Attempt{{Stdout: cluster.Output{Head: make([]byte, 1<<20)}}}})
	var r *cluster.Refusal
	if !errors.As(err, &r) || r.Reason != cluster.RefusedCert {
		t.Errorf("got %v", err)
	}
}

// TestDeletion: a deleted node's open poll is closed with the reason.
func TestDeletion(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	polled := make(chan error, 1)
	go func() {
		_, err := m.poll(t.Context(), cluster.Position{}, time.Minute)
		polled <- err
	}()
	testenv.Until(t, "the poll is held open", func() bool {
		n, err := l.member("web1")
		return err == nil && !n.LastSeen.IsZero()
	})
	at := time.Now()
	must(t, l.store.EndMembership(t.Context(), m.answer.NodeID, cluster.Deleted, "root", at))
	must(t, l.Refresh(t.Context()))
	want := fmt.Sprintf("node web1 was deleted from the cluster at %s by root", at.UTC().Format(time.RFC3339))
	select {
	case err := <-polled:
		refused(t, err, cluster.RefusedDeleted, want)
	case <-time.After(testenv.Wait()):
		t.Fatal("the poll is still open")
	}
	_, err := m.Hello(t.Context())
	r := refused(t, err, cluster.RefusedDeleted, want)
	if r.Hint != "make this a standalone server again: iwx-cluster-setup reset" {
		t.Errorf("hint: %s", r.Hint)
	}
}

// TestUnreadable sends invalid requests.
func TestUnreadable(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	stranger, member := raw(t, nil), raw(t, m.cert)
	large := func(n int) string { return `{"instance":"` + strings.Repeat("x", n) + `"}` }
	for _, tt := range []struct {
		name, method, path, body string
		client                   *http.Client
		status                   int
		message                  string
	}{
		{"garbage", "POST", cluster.PathPoll, "garbage", member, 400, "cannot read the request: invalid character 'g'"},
		{"no body", "POST", cluster.PathPoll, "", member, 400, "cannot read the request: unexpected end of JSON input"},
		{"half", "POST", cluster.PathReport, `{"instance":`, member, 400, "cannot read the request: unexpected end of JSON input"},
		{"wrong type", "POST", cluster.PathReport, `{"instance":7}`, member, 400, "cannot read the request: json: cannot unmarshal number"},
		{"deep", "POST", cluster.PathPoll, strings.Repeat("[", 100000), member, 400, "cannot read the request: "},
		{"too large for a stranger", "POST", cluster.PathJoin, large(64 << 10), stranger, 400, "cannot read the request: http: request body too large"},
		{"too large for a member", "POST", cluster.PathReport, large(16 << 20), member, 400, "cannot read the request: http: request body too large"},
		{"too much after it", "POST", cluster.PathJoin, `{}` + strings.Repeat(" ", 64<<10), stranger, 400, "cannot read the request: http: request body too large"},
		{"many orders", "POST", cluster.PathPoll, `{"orders":[` + strings.Repeat("{},", 20000) + `{}]}`, member, 400,
			"cannot read the request: it contains a list with more than 8192 elements"},
		{"no such path", "GET", "/v2/ca", "", stranger, 404, `not found: "/v2/ca"`},
		{"the root", "GET", "/", "", member, 404, `not found: "/"`},
		{"a long path", "GET", "/" + strings.Repeat("x", 8000), "", stranger, 404, `not found: "/xxx`},
		{"wrong method", "POST", cluster.PathCA, "", stranger, 404, `not found: "/v1/ca"`},
		{"another method", "DELETE", cluster.PathPoll, "", member, 404, `not found: "/v1/poll"`},
	} {
		status, r := send(t, tt.client, tt.method, l.url(tt.path), strings.NewReader(tt.body))
		if status != tt.status || r.Reason != cluster.RefusedMalformed || !strings.HasPrefix(r.Message, tt.message) {
			t.Errorf("%s: %d, %+v", tt.name, status, r)
		}
	}
	longToken := `{"token_id":"` + strings.Repeat("x", 60<<10) + `"}`
	status, r := send(t, stranger, "POST", l.url(cluster.PathJoin), strings.NewReader(longToken))
	if status != 403 || r.Message != `the manager does not know token "xxxxxxxxxxxxxxxx"` {
		t.Errorf("a long token: %d, %+v", status, r)
	}
	_, err := m.poll(t.Context(), cluster.Position{}, 0)
	must(t, err)
}

func TestHugeHeaders(t *testing.T) {
	t.Parallel()
	l := serve(t)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, l.url(cluster.PathCA), nil)
	must(t, err)
	req.Header.Set("X-Large", strings.Repeat("x", 64<<10))
	res, err := raw(t, nil).Do(req)
	must(t, err)
	res.Body.Close()
	if res.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("answered %s", res.Status)
	}
}

// TestStrangersAreClosed: the manager closes the connection of a client without a certificate.
func TestStrangersAreClosed(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	for path, cert := range map[string]*tls.Certificate{cluster.PathCA: nil, "/nothing": nil, cluster.PathHello: m.cert} {
		res, err := raw(t, cert).Get(l.url(path))
		must(t, err)
		res.Body.Close()
		if res.Close != (cert == nil) {
			t.Errorf("%s: the connection is to be closed: %v", path, res.Close)
		}
	}
}

// hold opens connections to the manager, from several addresses in turn, and calls say on each.
func (l *lab) hold(n, addresses int, say func(conn net.Conn) error) (list []net.Conn) {
	l.t.Helper()
	for i := range n {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 9, byte(i%addresses+1))}}
		conn, err := dialer.Dial("tcp", l.at.String())
		must(l.t, err)
		l.t.Cleanup(func() { conn.Close() })
		_ = say(conn) // the manager may have closed it for a newer one
		list = append(list, conn)
	}
	return list
}

// closed fails the test unless the manager closes the connection.
func closed(t *testing.T, conn net.Conn) {
	t.Helper()
	must(t, conn.SetReadDeadline(time.Now().Add(testenv.Wait())))
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("a connection is still open")
	}
}

// TestHostileStrangers: if strangers open more connections than allowed, nobody is kept from
// connecting. The oldest are closed.
func TestHostileStrangers(t *testing.T) {
	for name, say := range map[string]func(conn net.Conn) error{
		"silent": func(net.Conn) error { return nil },
		"half a handshake": func(conn net.Conn) error {
			_, err := conn.Write([]byte{22, 3, 1, 2, 0, 1}) // RFC 8446 §5.1
			return err
		},
		"half a request": func(conn net.Conn) error {
			_, err := io.WriteString(tls.Client(conn, pki.FetchConfig()), "POST /v1/join HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n{")
			return err
		},
	} {
		for _, addresses := range []int{1, 50} {
			t.Run(fmt.Sprintf("%s, %d addresses", name, addresses), func(t *testing.T) {
				t.Parallel()
				l := serve(t)
				m := l.join("web1")
				polled := make(chan error, 1)
				go func() {
					_, err := m.poll(t.Context(), cluster.Position{}, time.Minute)
					polled <- err
				}()
				strangers := l.hold(40+500*min(1, addresses-1), addresses, say)
				closed(t, strangers[0])
				ctx, cancel := context.WithTimeout(t.Context(), testenv.Wait())
				defer cancel()
				_, err := l.client(m.local, pki.NewCredentials(m.cert)).Hello(ctx) // a new connection
				must(t, err)
				l.join("web2")
				_, err = l.store.Append(t.Context(), state.Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: []byte("x")})
				must(t, err)
				must(t, l.Refresh(t.Context()))
				must(t, <-polled) // on the connection from before
			})
		}
	}
}

// TestStrangersAtMembers: strangers at the address of a member do not reduce the connections of
// other members, or of strangers elsewhere.
func TestStrangersAtMembers(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m, other := l.join("web1"), l.join("web2")
	for range 100 {
		conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: m.local.AsSlice()}}).Dial("tcp", l.at.String())
		must(t, err)
		defer conn.Close()
	}
	for _, m := range []*member{m, other} {
		_, err := l.client(m.local, pki.NewCredentials(m.cert)).Hello(t.Context())
		must(t, err)
	}
}

// TestConnectionsOfNode: a node can always connect again, as after broken links, and keeps at most
// eight connections.
func TestConnectionsOfNode(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	config := pki.FetchConfig()
	config.Certificates = []tls.Certificate{*m.cert}
	var conns []net.Conn
	for range 10 {
		conn, err := tls.Dial("tcp", l.at.String(), config)
		must(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "GET /v1/hello HTTP/1.1\r\nHost: x\r\n\r\n")
		must(t, err)
		res, err := http.ReadResponse(bufio.NewReader(conn), nil)
		must(t, err)
		if res.StatusCode != http.StatusOK || res.Close {
			t.Errorf("answered %s, to be closed: %v", res.Status, res.Close)
		}
		conns = append(conns, conn)
	}
	closed(t, conns[0])
	closed(t, conns[1])
	for _, conn := range conns[2:] {
		_, err := io.WriteString(conn, "GET /v1/hello HTTP/1.1\r\nHost: x\r\n\r\n")
		must(t, err)
		_, err = http.ReadResponse(bufio.NewReader(conn), nil)
		must(t, err)
	}
}

// TestManyAccounts: a server with a token may send more than a stranger.
func TestManyAccounts(t *testing.T) {
	t.Parallel()
	l := serve(t)
	token := l.invite("web1")
	csr, err := pki.NewCSR(newKey(t))
	must(t, err)
	ours := facts(9)
	for i := range 8000 {
		ours.Users = append(ours.Users, host.User{Name: fmt.Sprintf("u%d", i), UID: uint32(2000 + i), GID: uint32(2000 + i)})
	}
	req := &cluster.JoinRequest{TokenID: token.ID.String(), Secret: token.Secret[:], Facts: ours, Version: "0.2.3587", Protocol: cluster.Protocol,
		Time: time.Now().UnixMilli(), CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))}
	_, err = l.client(addr(9), &pki.Credentials{}).Join(t.Context(), req)
	must(t, err)
}

// TestLargeEntry transfers the largest possible body.
func TestLargeEntry(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	body := bytes.Repeat([]byte{0xff, 0x00, 'x', '\n'}, queue.MaxBody/4)
	_, err := l.store.Append(t.Context(), state.Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: body})
	must(t, err)
	must(t, l.Refresh(t.Context()))
	a, err := m.poll(t.Context(), cluster.Position{}, 0)
	must(t, err)
	page := a.QueuePage()
	must(t, page.Verify(queue.Position{}))
	if len(page.Records) != 1 || !bytes.Equal(page.Records[0].Body, body) {
		t.Errorf("%d records", len(page.Records))
	}
}

// TestBytes: arguments that are not UTF-8 arrive unchanged.
func TestBytes(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	var all []byte
	for b := range 255 {
		all = append(all, byte(b+1))
	}
	want := &queue.Command{Argv: []string{"printf", string(all), "\xff\xfe", "\u2028<&>"}, Stdin: []byte{0, 0xff}, QueuedAt: time.UnixMilli(0)}
	body, err := want.Encode()
	must(t, err)
	_, err = l.store.Append(t.Context(), state.Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: body})
	must(t, err)
	must(t, l.Refresh(t.Context()))
	a, err := m.poll(t.Context(), cluster.Position{}, 0)
	must(t, err)
	got, err := queue.DecodeCommand(a.QueuePage().Records[0].Body)
	must(t, err)
	if fmt.Sprintf("%q", got.Argv) != fmt.Sprintf("%q", want.Argv) || !bytes.Equal(got.Stdin, want.Stdin) {
		t.Errorf("got %q, %q", got.Argv, got.Stdin)
	}
}

// TestLocalAddress: the node connects from the address that it has chosen.
func TestLocalAddress(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	n, err := l.member("web1")
	must(t, err)
	if n.Address != m.local {
		t.Errorf("it joined from %s, want %s", n.Address, m.local)
	}
	elsewhere := l.client(netip.MustParseAddr("192.0.2.1"), pki.NewCredentials(m.cert)) // RFC 5737: this host does not have it
	if _, err := elsewhere.Hello(t.Context()); err == nil || !strings.Contains(err.Error(), "cannot assign requested address") {
		t.Errorf("from an address that is not here: %v", err)
	}
}

func TestMemberVerbs(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	hello, err := m.Hello(t.Context())
	if err != nil || hello.Name != "web1" || hello.Cluster != "shop" {
		t.Errorf("hello: %+v, %v", hello, err)
	}
	must(t, m.Report(t.Context(), &cluster.Report{Instance: m.instance, Status: cluster.Status{State: "current", Version: "9"}}))
	if n, err := l.member("web1"); err != nil || n.Status.Version != "9" {
		t.Errorf("stored: %+v, %v", n, err)
	}
	csr, err := pki.NewCSR(m.cert.PrivateKey.(crypto.Signer))
	must(t, err)
	cert, err := m.Renew(t.Context(), csr)
	must(t, err)
	if id, err := pki.VerifyClient(l.ca.Cert, []*x509.Certificate{cert}, time.Now()); err != nil || id != m.answer.NodeID {
		t.Errorf("renewed for %q: %v", id, err)
	}
	must(t, m.Leave(t.Context()))
	var r *cluster.Refusal
	if err := m.Leave(t.Context()); !errors.As(err, &r) || r.Reason != cluster.RefusedDeleted {
		t.Errorf("left already: %v", err)
	}
}

// TestJoinRefused: a server gets the names of the failed checks.
func TestJoinRefused(t *testing.T) {
	t.Parallel()
	l := serve(t)
	token := l.invite("web1")
	csr, err := pki.NewCSR(newKey(t))
	must(t, err)
	stranger := l.client(addr(9), &pki.Credentials{})
	ours := facts(9)
	ours.Arch = "arm64"
	req := &cluster.JoinRequest{TokenID: token.ID.String(), Secret: token.Secret[:], Facts: ours, Version: "0.2.3587", Protocol: cluster.Protocol,
		Time: time.Now().UnixMilli(), CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))}
	_, err = stranger.Join(t.Context(), req)
	r := refused(t, err, cluster.RefusedChecks, "the manager refused to admit this server as web1")
	if len(r.Checks) != 8 {
		t.Errorf("checks: %+v", r.Checks)
	}
	req.Secret = make([]byte, 16)
	_, err = stranger.Join(t.Context(), req)
	refused(t, err, cluster.RefusedToken, "incorrect secret for token "+token.ID.String())
	if fault.HintOf(err) == "" {
		t.Error("no hint")
	}
}

// TestServeEnds: when the daemon ends, open polls end with an error, and none of them gets an empty
// answer.
func TestServeEnds(t *testing.T) {
	t.Parallel()
	l := serve(t)
	m := l.join("web1")
	polled := make(chan error, 1)
	go func() {
		_, err := m.poll(t.Context(), cluster.Position{}, time.Minute)
		polled <- err
	}()
	testenv.Until(t, "the poll is held open", func() bool {
		n, err := l.member("web1")
		return err == nil && !n.LastSeen.IsZero()
	})
	l.stop()
	select {
	case err := <-polled:
		if err == nil || !strings.HasPrefix(err.Error(), "cannot reach the manager at "+l.at.String()+": ") {
			t.Errorf("the poll: %v", err)
		}
	case <-time.After(testenv.Wait()):
		t.Fatal("the poll is still open")
	}
	select {
	case err := <-l.served:
		must(t, err)
		l.served <- nil
	case <-time.After(testenv.Wait()):
		t.Fatal("still serving")
	}
}

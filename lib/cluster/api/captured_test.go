package api_test

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/join"
	"iwx/lib/cluster/pki"
	"iwx/lib/converge"
	"iwx/lib/queue"
)

// iwx-api talks to strangers, so an attacker may get control of it. The tests below play such an
// iwx-api: it has the connections of the nodes and of iwx-queued, but not the keys that sign
// certificates and answers. They prove that
//
//   - a node ignores every answer that the manager has not signed for this request,
//   - the manager gives nobody a certificate, and ends no membership, without the proof of a node,
//   - a server that joins does not trust a forged log key,
//   - nodes and managers of an earlier version, which do not sign, still work.
//
// A new field or answer that a node acts on needs a case here, see package cluster.

// captured forwards the answers of the rules, as iwx-api does, and can forge them, as an attacker
// who controls iwx-api could.
type captured struct {
	api.Rules
	mu   sync.Mutex
	poll func(honest api.Rules, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) // nil: the answer is not changed
	join func(remote netip.Addr, req *cluster.JoinRequest) (*cluster.JoinAnswer, error)                              // the same for joins
}

func (c *captured) Poll(ctx context.Context, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
	c.mu.Lock()
	poll := c.poll
	c.mu.Unlock()
	if poll == nil {
		return c.Rules.Poll(ctx, id, remote, req)
	}
	return poll(c.Rules, id, remote, req)
}

func (c *captured) Join(ctx context.Context, remote netip.Addr, req *cluster.JoinRequest) (*cluster.JoinAnswer, error) {
	c.mu.Lock()
	join := c.join
	c.mu.Unlock()
	if join == nil {
		return c.Rules.Join(ctx, remote, req)
	}
	return join(remote, req)
}

func (c *captured) pollWith(poll func(api.Rules, string, netip.Addr, *cluster.PollRequest) (*cluster.PollAnswer, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.poll = poll
}

// distrusted fails the test unless the node ignores the answer.
func distrusted(t *testing.T, what string, answer *cluster.PollAnswer, err error) {
	t.Helper()
	if r := (*cluster.Refusal)(nil); answer != nil || !errors.As(err, &r) || r.Reason != cluster.Distrusted {
		t.Errorf("%s: the node takes %+v, %v", what, answer, err)
	}
}

// TestCapturedAPI plays an iwx-api that an attacker controls. It sees all answers of the rules, and
// can send them any request in the name of any node.
func TestCapturedAPI(t *testing.T) {
	t.Parallel()
	l := serve(t)
	web1, web2 := l.join("web1"), l.join("web2")
	l.queue(queue.Members(), false)
	var start cluster.Position
	honest, err := web1.poll(t.Context(), start, 0)
	must(t, err)
	if len(honest.Page) != 1 || honest.Page[0].Body == nil {
		t.Fatalf("an honest process hands on %+v", honest)
	}

	// It changes the answer of the rules, and keeps the signature.
	for what, forge := range map[string]func(a *cluster.PollAnswer){
		"pause":             func(a *cluster.PollAnswer) { a.Orders.Paused = true },
		"leave":             func(a *cluster.PollAnswer) { a.Orders.Trouble = cluster.TroubleLeaving },
		"cut":               func(a *cluster.PollAnswer) { a.Orders.Drop = 1 },
		"retry":             func(a *cluster.PollAnswer) { a.Orders.Retry, a.Orders.RetrySeq = 7, 1 },
		"replace the key":   func(a *cluster.PollAnswer) { a.Orders.Rekey = strings.Repeat("0", 64) },
		"skip, as erased":   func(a *cluster.PollAnswer) { a.Page[0].Erased, a.Page[0].Body = true, nil },
		"skip, as not for":  func(a *cluster.PollAnswer) { a.Page[0].Body = nil },
		"run":               func(a *cluster.PollAnswer) { a.Page[0].Body = []byte("rm -rf /") },
		"begin at once":     func(a *cluster.PollAnswer) { a.More = true },
		"run jobs of sites": func(a *cluster.PollAnswer) { a.Jobs = time.Hour.Milliseconds() },
		"change a document": func(a *cluster.PollAnswer) { rev := (converge.Document{}).Revision(); a.Profile = &rev },
	} {
		l.rules.pollWith(func(rules api.Rules, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
			a, err := rules.Poll(t.Context(), id, remote, req)
			must(t, err)
			plain := &cluster.PollAnswer{}
			must(t, json.Unmarshal([]byte(a.Text), plain))
			forge(plain)
			text, err := json.Marshal(plain)
			must(t, err)
			a.Text = string(text)
			return a, nil
		})
		answer, err := web1.poll(t.Context(), start, 0)
		distrusted(t, what, answer, err)

		// The node ignores fields beside the signed answer.
		l.rules.pollWith(func(rules api.Rules, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
			a, err := rules.Poll(t.Context(), id, remote, req)
			must(t, err)
			a.Page = append([]cluster.Record{}, honest.Page...)
			forge(a)
			return a, nil
		})
		answer, err = web1.poll(t.Context(), start, 0)
		must(t, err)
		if answer.Orders != honest.Orders || answer.Profile != nil || answer.More || answer.Jobs != 0 || answer.Page[0].Erased || string(answer.Page[0].Body) != string(honest.Page[0].Body) {
			t.Errorf("%s: the node takes %+v", what, answer)
		}
	}

	// It sends the rules a request of its own, and forwards the signed answer to the node.
	var yesterday *cluster.PollAnswer
	at := func(seq uint64) cluster.Position { return cluster.WirePosition(l.record(seq).Position()) }
	for what, ask := range map[string]func(rules api.Rules, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error){
		"an earlier answer": func(rules api.Rules, id string, remote netip.Addr, req *cluster.PollRequest) (a *cluster.PollAnswer, err error) {
			if yesterday == nil {
				other := *req
				other.Nonce = "yesterday's"
				yesterday, err = rules.Poll(t.Context(), id, remote, &other)
			}
			return yesterday, err
		},
		"the answer to another node": func(rules api.Rules, _ string, _ netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
			other := *req
			other.Instance = web2.instance
			return rules.Poll(t.Context(), web2.answer.NodeID, web2.local, &other)
		},
		"the answer at another position": func(rules api.Rules, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
			other := *req
			other.Position = at(1)
			return rules.Poll(t.Context(), id, remote, &other)
		},
		"the answer with another document": func(rules api.Rules, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
			other := *req
			other.Profile = "another"
			return rules.Poll(t.Context(), id, remote, &other)
		},
		"the answer to another request": func(rules api.Rules, id string, _ netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
			a, err := rules.Reload(t.Context(), id, &cluster.ReloadRequest{Nonce: req.Nonce})
			must(t, err)
			return &cluster.PollAnswer{Signed: a.Signed}, nil
		},
		"an answer as of an earlier version": func(rules api.Rules, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
			other := *req
			other.Nonce = ""
			return rules.Poll(t.Context(), id, remote, &other)
		},
	} {
		l.rules.pollWith(ask)
		answer, err := web1.poll(t.Context(), start, 0)
		distrusted(t, what, answer, err)
	}
}

// TestCapturedAPIActsAsNode: iwx-api knows the certificates of all nodes, but not their keys. So it
// can neither get a certificate nor end a membership.
func TestCapturedAPIActsAsNode(t *testing.T) {
	t.Parallel()
	l := serve(t)
	web1, web2 := l.join("web1"), l.join("web2")
	for _, m := range []*member{web1, web2} {
		err := l.Leave(t.Context(), m.answer.NodeID, m.cert.Leaf, &cluster.LeaveRequest{})
		refused(t, err, cluster.RefusedCert, "cannot verify that the request comes from node "+m.answer.Name+": the request is not signed with the key in the node's certificate")
		_, err = m.poll(t.Context(), cluster.Position{}, 0)
		must(t, err)
	}
	id, shown, own := web1.answer.NodeID, web1.cert.Leaf, newKey(t)
	request := func(key crypto.Signer) string {
		csr, err := pki.NewCSR(key)
		must(t, err)
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))
	}
	forged := func(like *x509.Certificate) *x509.Certificate {
		ca, err := pki.NewCA(web1.answer.ClusterID, time.Now())
		must(t, err)
		csr, err := pki.NewCSR(own)
		must(t, err)
		cert, err := ca.SignNode(csr, id, time.Now().Add(time.Hour))
		must(t, err)
		if like != nil {
			cert.SerialNumber = like.SerialNumber
		}
		return cert
	}
	prove := func(cert *tls.Certificate, path, text string) []byte {
		hello, err := l.Hello(t.Context(), id)
		must(t, err)
		proof, err := cluster.Prove(cert, path, hello.Challenge, text)
		must(t, err)
		return proof
	}
	must(t, l.store.Rekey(t.Context(), id)) // a certificate for another key is due
	must(t, l.Refresh(t.Context()))

	csr := request(own)
	old := prove(web1.cert, cluster.PathRenew, csr)
	if _, err := l.Renew(t.Context(), id, shown, &cluster.RenewRequest{CSR: csr, Proof: old}); err != nil {
		t.Errorf("the node itself: %v", err)
	}
	for what, ask := range map[string]struct {
		shown *x509.Certificate
		proof []byte
	}{
		"no proof":                   {shown, nil},
		"an earlier proof":           {shown, old},
		"a proof for another key":    {shown, prove(web1.cert, cluster.PathRenew, request(newKey(t)))},
		"a proof for leaving":        {shown, prove(web1.cert, cluster.PathLeave, csr)},
		"the proof of another node":  {web2.cert.Leaf, prove(web2.cert, cluster.PathRenew, csr)},
		"its own key":                {shown, prove(pair(forged(nil), own), cluster.PathRenew, csr)},
		"a forged certificate":       {forged(nil), prove(pair(forged(nil), own), cluster.PathRenew, csr)},
		"a forged one like the last": {forged(shown), prove(pair(forged(nil), own), cluster.PathRenew, csr)},
	} {
		var r *cluster.Refusal
		if _, err := l.Renew(t.Context(), id, ask.shown, &cluster.RenewRequest{CSR: csr, Proof: ask.proof}); !errors.As(err, &r) || r.Reason != cluster.RefusedCert {
			t.Errorf("%s: a certificate is signed, or %v", what, err)
		}
		if err := l.Leave(t.Context(), id, ask.shown, &cluster.LeaveRequest{Proof: ask.proof}); !errors.As(err, &r) || r.Reason != cluster.RefusedCert {
			t.Errorf("%s: the node is gone, or %v", what, err)
		}
	}
	if err := l.Authenticate(t.Context(), id, forged(nil)); err == nil {
		t.Error("a forged certificate is the node's from now on")
	}
	must(t, web1.Leave(t.Context()))
}

// TestCapturedAPIJoins: iwx-api sees the requests of servers that join, but no token's secret. So
// it can neither join itself, nor make the new node trust another log key.
func TestCapturedAPIJoins(t *testing.T) {
	t.Parallel()
	l := serve(t)
	token := l.invite("web1")
	csr := func() string {
		der, err := pki.NewCSR(newKey(t))
		must(t, err)
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
	}
	ask := func() (*cluster.JoinAnswer, error) {
		return l.client(addr(9), &pki.Credentials{}).Join(t.Context(), &cluster.JoinRequest{
			TokenID: token.ID.String(), Secret: token.Secret[:], Facts: facts(9), Version: "0.2.3587", Protocol: cluster.Protocol, Time: time.Now().UnixMilli(), CSR: csr(),
		})
	}
	l.rules.join = func(remote netip.Addr, req *cluster.JoinRequest) (*cluster.JoinAnswer, error) {
		if req.Secret != nil || strings.Contains(req.Text, `"secret":"`) {
			t.Error("the secret is sent")
		}
		own := cluster.JoinRequest{TokenID: req.TokenID, Facts: facts(8), Version: "0.2.3587", Protocol: cluster.Protocol, Time: time.Now().UnixMilli(), CSR: csr()}
		for _, secret := range [][]byte{nil, req.Signature, join.Hash(token.Secret.Hash()).Sign("invitation")} {
			own.Secret = secret
			_, err := l.Join(t.Context(), remote, &own)
			refused(t, err, cluster.RefusedToken, "incorrect secret for token "+req.TokenID)
		}
		text, err := json.Marshal(&own)
		must(t, err)
		_, err = l.Join(t.Context(), remote, &cluster.JoinRequest{TokenID: req.TokenID, Signed: cluster.Signed{Text: string(text), Signature: req.Signature}})
		refused(t, err, cluster.RefusedToken, "incorrect secret for token "+req.TokenID)
		_, err = l.Join(t.Context(), addr(8), req)
		refused(t, err, cluster.RefusedChecks, "the server is connecting from 127.0.0.8, which is not one of its own addresses")
		return l.Join(t.Context(), remote, req)
	}
	if a, err := ask(); err != nil || string(a.LogKey) != string(l.Identity.LogKey) {
		t.Errorf("an honest answer: %+v, %v", a, err)
	}

	other, err := pki.NewLogKey()
	must(t, err)
	for what, forge := range map[string]func(a *cluster.JoinAnswer){
		"the log key":         func(a *cluster.JoinAnswer) { a.Text = strings.Replace(a.Text, `"log_key":"`, `"log_key":"AA`, 1) },
		"without a signature": func(a *cluster.JoinAnswer) { *a = cluster.JoinAnswer{LogKey: pki.LogPublic(other)} },
	} {
		must(t, l.store.EndMembership(t.Context(), l.Members()[0].ID, cluster.Deleted, "root", time.Now()))
		token = l.invite("web1")
		l.rules.join = func(remote netip.Addr, req *cluster.JoinRequest) (*cluster.JoinAnswer, error) {
			a, err := l.Join(t.Context(), remote, req)
			if err == nil {
				forge(a)
			}
			return a, err
		}
		a, err := ask()
		if r := (*cluster.Refusal)(nil); a != nil || !errors.As(err, &r) || r.Reason != cluster.Distrusted {
			t.Errorf("%s: the node takes %+v, %v", what, a, err)
		}
	}
}

// TestUnsignedAnswer: a node refuses an unsigned answer, even its first.
func TestUnsignedAnswer(t *testing.T) {
	t.Parallel()
	l := serve(t)
	web1 := l.join("web1")
	l.queue(queue.Members(), false)
	l.rules.pollWith(func(rules api.Rules, id string, remote netip.Addr, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
		plain := *req
		plain.Nonce = ""
		return rules.Poll(t.Context(), id, remote, &plain)
	})
	answer, err := web1.poll(t.Context(), cluster.Position{}, 0)
	distrusted(t, "without a signature", answer, err)
}

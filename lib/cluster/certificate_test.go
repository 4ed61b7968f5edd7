package cluster_test

import (
	"crypto"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
)

// holder has the key and a certificate of a node.
type holder struct {
	*lab
	id     string
	server *server
	key    crypto.Signer
	cert   *x509.Certificate
}

// holder joins a node.
func (l *lab) holder(name string) *holder {
	l.t.Helper()
	s := l.joined(name)
	return &holder{l, s.id, s, s.key, parsed(l.t, s.answer.Certificate)}
}

func request(t testing.TB, key crypto.Signer) []byte {
	t.Helper()
	der, err := pki.NewCSR(key)
	must(t, err)
	return der
}

func parsed(t testing.TB, text string) *x509.Certificate {
	t.Helper()
	block, _ := pem.Decode([]byte(text))
	cert, err := x509.ParseCertificate(block.Bytes)
	must(t, err)
	return cert
}

func (h *holder) admits(cert *x509.Certificate) error {
	return h.Authenticate(h.t.Context(), h.id, cert)
}

// renew requests a certificate for the key, with the node's last certificate.
func (h *holder) renew(key crypto.Signer) (*x509.Certificate, error) {
	if err := h.admits(h.cert); err != nil {
		return nil, err
	}
	return h.renewFor(request(h.t, key))
}

func (h *holder) renewFor(csr []byte) (*x509.Certificate, error) {
	text := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))
	proof := h.prove(h.id, h.cert, h.key, cluster.PathRenew, text)
	answer, err := h.Renew(h.t.Context(), h.id, h.cert, &cluster.RenewRequest{CSR: text, Proof: proof})
	if err != nil {
		return nil, err
	}
	return parsed(h.t, answer.Certificate), nil
}

// void fails the test unless the certificates are refused because there is a newer one.
func (h *holder) void(list ...*x509.Certificate) {
	h.t.Helper()
	for _, cert := range list {
		var r *cluster.Refusal
		if err := h.admits(cert); !errors.As(err, &r) || r.Reason != cluster.RefusedReplaced || !strings.Contains(r.Hint, "iwx-node add web1 --rejoin") {
			h.t.Errorf("got %v", err)
		}
	}
}

// TestRenew: two answers are lost, and the node is still accepted. Once it uses its last
// certificate, the others are void.
func TestRenew(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		h := l.holder("web1")
		time.Sleep(60 * 24 * time.Hour)
		var issued []*x509.Certificate
		for range 3 {
			cert, err := h.renew(h.key)
			must(t, err)
			issued = append(issued, cert)
		}
		h.void(issued[:2]...)
		must(t, h.admits(h.cert))
		last := issued[2]
		must(t, h.admits(last))
		h.void(h.cert, issued[0], issued[1])
		must(t, h.admits(last))
		if n := l.node(&server{id: h.id}); n.Certificate.Serial != last.SerialNumber.Text(16) || !n.Certificate.Expires.Equal(last.NotAfter) {
			t.Errorf("stored: %+v", n.Certificate)
		}
		for _, cert := range issued {
			if !strings.Contains(l.log.String(), `msg="signed a certificate" node=web1 serial=`+cert.SerialNumber.Text(16)) {
				t.Errorf("%x was not logged:\n%s", cert.SerialNumber, l.log)
			}
		}
		h.cert = last
		if _, err := h.renewFor([]byte("rubbish")); err == nil {
			t.Error("rubbish was signed")
		}
	})
}

// TestLateRenewal: a late request for renewal changes nothing, once the node uses a certificate
// that it got meanwhile.
func TestLateRenewal(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		h := l.holder("web1")
		renewed, err := h.renew(h.key)
		must(t, err)
		must(t, h.admits(renewed))
		var r *cluster.Refusal
		if _, err := h.renewFor(request(t, h.key)); !errors.As(err, &r) || r.Reason != cluster.RefusedReplaced {
			t.Errorf("got %v", err)
		}
		must(t, h.admits(renewed))
	})
}

// TestRekey: a node gets a certificate for another key only after an order, which stays until the
// node uses that key. Then the old key is void.
func TestRekey(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		h := l.holder("web1")
		order := func() string {
			hello, err := l.Hello(t.Context(), h.id)
			must(t, err)
			return hello.Orders.Rekey
		}
		tokens, err := l.store.Tokens(t.Context())
		must(t, err)
		if got := hex.EncodeToString(tokens[0].KeyHash); got != pki.PinOf(h.cert).String() {
			t.Errorf("migration 021 would take %s for the node's key", got)
		}
		next, err := pki.NewKey()
		must(t, err)
		_, err = h.renew(next)
		refused(t, err, cluster.RefusedCert, "the request does not match the key of node web1, and no key change was requested", "to change the key, run on the manager: iwx-node rekey web1")

		must(t, l.store.Rekey(t.Context(), h.id))
		must(t, l.Refresh(t.Context()))
		if order() != pki.PinOf(h.cert).String() {
			t.Fatalf("the order is %q", order())
		}
		old := h.cert
		h.cert, err = h.renew(h.key) // an earlier version does not know the order
		must(t, err)
		if must(t, h.admits(h.cert)); order() == "" {
			t.Error("a certificate for the same key ended the order")
		}
		fresh, err := h.renew(next)
		must(t, err)
		if must(t, h.admits(h.cert)); order() == "" {
			t.Error("the order ended before the new key was used")
		}
		must(t, l.store.Rekey(t.Context(), h.id)) // the answer with the certificate may have been lost
		must(t, l.Refresh(t.Context()))
		if order() != pki.PinOf(old).String() {
			t.Errorf("ordered again, it is for the key %q", order())
		}
		if must(t, h.admits(fresh)); order() != "" {
			t.Error("the order still stands")
		}
		h.void(old, h.cert)
		if _, err := h.renew(h.key); err == nil {
			t.Error("the old key got a certificate")
		}
	})
}

// TestRejoinVoids: when a node joins again, its former certificates are void at once.
func TestRejoinVoids(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		h := l.holder("web1")
		renewed, err := h.renew(h.key)
		must(t, err)
		s := l.server()
		s.req.Facts.MachineID, s.req.NodeID = l.node(&server{id: h.id}).MachineID, h.id
		l.mustJoin(s, l.invite("web1", func(k *cluster.Token) { k.Rejoin = h.id }))
		if s.id != h.id {
			t.Fatalf("joined as %s, not %s", s.id, h.id)
		}
		h.void(h.cert, renewed)
		must(t, h.admits(parsed(t, s.answer.Certificate)))
	})
}

// TestRestoredCertificate: a manager whose state is older than a renewal accepts the node with the
// newer certificate.
func TestRestoredCertificate(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		h := l.holder("web1")
		time.Sleep(time.Hour)
		newer, err := l.ca.SignNode(request(t, h.key), h.id, time.Now())
		must(t, err)
		must(t, h.admits(newer))
		h.void(h.cert)
		must(t, h.admits(newer))
	})
}

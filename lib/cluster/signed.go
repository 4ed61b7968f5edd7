package cluster

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"time"

	"iwx/lib/cluster/join"
	"iwx/lib/cluster/pki"
	"iwx/lib/queue"
)

// Signed is part of the answers that a node acts on. iwx-api reads what strangers send, and an
// attacker who controls it must not be able to make a node do anything. Therefore iwx-queued, which
// has the keys, signs the answer for one request of one node, and the node ignores the other
// fields.
//
// Other answers do no harm unsigned:
//
//	Hello            shown to people; it can make promote fence the manager, but so can silence
//	CAAnswer         the token has the pin of the CA
//	SiteCertificate  the entry of the log has its digest
//	Secrets          likewise
//	a backup         the profile has its digest
//	TailAnswer       says which records the node sends; the manager verifies them
//	Refusal          the node asks again later, reloads its web server without a turn, or ends
//	                 the wait of its own leaving
//	all others       empty
type Signed struct {
	Text      string `json:"signed,omitempty"` // the answer itself, in JSON
	Signature []byte `json:"signature,omitempty"`
}

func (s *Signed) statement() *Signed { return s }

// asked identifies a request in the signature of its answer: by the nonce, and by every field that
// the answer depends on, so that nobody can change the request either. Never add a part: the
// previous version would compute another signature.
func asked(path string, nonce string, parts ...any) []byte {
	text, _ := json.Marshal(append([]any{path, nonce}, parts...)) // numbers, texts and bytes
	return text
}

func (r *PollRequest) asked() []byte {
	return asked(PathPoll, r.Nonce, r.Position, r.Profile, r.SiteChecks, r.PathTests, r.Rekeys)
}

func (r *ReloadRequest) asked() []byte {
	return asked(PathReload, r.Nonce, r.Done, r.Failed, r.Urgent)
}

func (r *RenewRequest) asked() []byte { return asked(PathRenew, r.Nonce, r.CSR) }

// sign returns the signed answer to a request of a node.
func (m *Manager) sign(id string, asked []byte, answer any) (Signed, error) {
	text, err := json.Marshal(answer)
	return Signed{Text: string(text), Signature: m.Signer.SignAnswer(id, asked, text)}, err
}

// Verifier verifies the manager's answers on a node. It is safe for concurrent use.
type Verifier struct {
	logKey        ed25519.PublicKey
	cluster, node string
}

// NewVerifier returns the verifier of the node.
func NewVerifier(id *Identity) *Verifier {
	return &Verifier{logKey: id.LogKey, cluster: id.ClusterID, node: id.NodeID}
}

// Verified verifies and decodes the manager's answer to a request. If v is nil, it returns the answer unverified.
func Verified[A any, P interface {
	*A
	statement() *Signed
}](v *Verifier, request interface{ asked() []byte }, got P) (P, error) {
	if v == nil {
		return got, nil
	}
	s := got.statement()
	text := []byte(s.Text)
	err := pki.VerifyAnswer(v.logKey, pki.Statement{ClusterID: v.cluster, NodeID: v.node, Asked: request.asked(), Text: text}, s.Signature)
	answer := P(new(A))
	if err == nil {
		err = json.Unmarshal(text, answer)
	}
	if err != nil {
		return nil, Refuse(Distrusted, "on the manager: iwx-cluster-setup status", "ignoring the manager's response: %v", err)
	}
	return answer, nil
}

// Prove signs a request with a node's certificate, for the challenge of a Hello. For most requests,
// the manager trusts iwx-api to identify the sender. That is not enough for requests that get a
// certificate or end a membership. Fence and Tail need no proof: the log key has signed the
// records in them.
func Prove(cert *tls.Certificate, path, challenge, text string) ([]byte, error) {
	key, ok := cert.PrivateKey.(crypto.Signer)
	if !ok || cert.Leaf == nil {
		return nil, fmt.Errorf("this server has no certificate")
	}
	node, cluster, err := pki.NodeID(cert.Leaf)
	if err != nil {
		return nil, err
	}
	return pki.SignRequest(key, pki.Statement{ClusterID: cluster, NodeID: node, Asked: asked(path, challenge), Text: []byte(text)})
}

// checkProof refuses a request unless proof is the node's signature of path, text and its present challenge
// (see Prove), by the key of shown, its certificate.
func (m *Manager) checkProof(ctx context.Context, n *Registration, shown *x509.Certificate, path, text string, proof []byte) error {
	id, err := m.Signer.CheckNode(shown)
	if err == nil && id != n.ID {
		err = fmt.Errorf("the certificate belongs to another node")
	}
	if err == nil {
		if err := m.Authenticate(ctx, n.ID, shown); err != nil {
			return err
		}
		err = pki.VerifyRequest(shown.PublicKey, pki.Statement{
			ClusterID: m.Identity.ClusterID, NodeID: n.ID, Asked: asked(path, m.presence(n.ID).nextChallenge()), Text: []byte(text),
		}, proof)
	}
	if err != nil {
		err := Refuse(RefusedCert, "try again",
			"cannot verify that the request comes from node %s: %v", n.Name, err)
		m.Refused(n.ID, err)
		return err
	}

	// The next proof needs a new challenge.
	p := m.presence(n.ID)
	p.mu.Lock()
	p.nonce = ""
	p.mu.Unlock()
	return nil
}

// nextChallenge returns the challenge for the node's next proof. It stays the same until it is used,
// so that two programs of a node can ask for it.
func (p *presence) nextChallenge() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.nonce == "" {
		p.nonce = pki.NewID()
	}
	return p.nonce
}

// The messages that are signed with the hash of a token's secret, see join.Hash.Sign.
const (
	aboutInvitation = "invitation"
	aboutRequest    = "request"
	aboutAnswer     = "answer"
)

// Sign returns the request in the form that is sent: signed with the token, without its secret.
// With the secret, an attacker who controls iwx-api could join, or forge the answer, whose log key
// the node trusts from then on.
func (r *JoinRequest) Sign() (*JoinRequest, error) {
	if len(r.Secret) != len(join.Secret{}) {
		return nil, fmt.Errorf("token %.16q has no valid secret", r.TokenID)
	}
	text, err := json.Marshal(r)
	key := join.Secret(r.Secret).Hash()
	signed := Signed{Text: string(text), Signature: key.Sign(aboutRequest, text)}
	return &JoinRequest{Signed: signed, TokenID: r.TokenID, key: key}, err
}

// Invitation returns the proof that the server has a token. The manager checks it before it reads
// the request, see Manager.MayJoin.
func (r *JoinRequest) Invitation() []byte {
	return r.key.Sign(aboutInvitation)
}

// Verified verifies and decodes the answer to a request that Sign has returned.
func (r *JoinRequest) Verified(got *JoinAnswer) (*JoinAnswer, error) {
	answer := &JoinAnswer{}
	err := fmt.Errorf("it is not signed with the token")
	if hmac.Equal(got.Signature, r.key.Sign(aboutAnswer, r.Signature, []byte(got.Text))) {
		err = json.Unmarshal([]byte(got.Text), answer)
	}
	if err != nil {
		return nil, Refuse(Distrusted, "on the manager: iwx-cluster-setup status", "ignoring the manager's response: %v", err)
	}
	return answer, nil
}

// hasSigned reports whether the server with the token's secret has signed the parts. t may be nil.
func (t *Token) hasSigned(signature []byte, about string, parts ...[]byte) bool {
	return t != nil && len(t.Hash) == len(join.Hash{}) && hmac.Equal(signature, join.Hash(t.Hash).Sign(about, parts...))
}

// open verifies and decodes a request to join that was signed with the token. It fails if t is nil.
func (t *Token) open(r *JoinRequest) (*JoinRequest, error) {
	if t == nil {
		return nil, unknownToken(r.TokenID)
	}
	if !t.hasSigned(r.Signature, aboutRequest, []byte(r.Text)) {
		return nil, Refuse(RefusedToken, fmt.Sprintf(hintNewToken, t.Name), "incorrect secret for token %s", t.ID)
	}
	plain := &JoinRequest{}
	if err := json.Unmarshal([]byte(r.Text), plain); err != nil {
		return nil, Refuse(RefusedMalformed, "", "cannot read the request: %v", err)
	}
	plain.TokenID, plain.Begun = t.ID, r.Begun
	return plain, nil
}

// sign signs the answer to a request that was signed with the token.
func (t *Token) sign(r *JoinRequest, answer *JoinAnswer) (*JoinAnswer, error) {
	text, err := json.Marshal(answer)
	return &JoinAnswer{Signed: Signed{Text: string(text), Signature: join.Hash(t.Hash).Sign(aboutAnswer, r.Signature, text)}}, err
}

// Keys has the cluster's keys.
type Keys struct {
	CA      *pki.CA
	Log     ed25519.PrivateKey
	Cluster string // id
	Now     func() time.Time

	verifier pki.Verifier
}

// SignNode signs a node's request for a certificate (PKCS #10, DER).
func (k *Keys) SignNode(csr []byte, nodeID string) (*x509.Certificate, error) {
	return k.CA.SignNode(csr, nodeID, k.Now())
}

// CheckNode verifies a node's certificate, and returns the node's id.
func (k *Keys) CheckNode(cert *x509.Certificate) (id string, err error) {
	m, err := k.verifier.Verify(k.CA.Cert, cert.Raw, k.Now())
	return m.ID, err
}

// SignHead signs a position of the log.
func (k *Keys) SignHead(p queue.Position) []byte {
	return pki.SignHead(k.Log, Head(k.Cluster, p))
}

// SignAnswer signs the answer to a request of a node.
func (k *Keys) SignAnswer(nodeID string, asked, text []byte) []byte {
	return pki.SignAnswer(k.Log, pki.Statement{ClusterID: k.Cluster, NodeID: nodeID, Asked: asked, Text: text})
}

// Head returns the position in the form that the log key signs.
func Head(cluster string, p queue.Position) pki.Head {
	return pki.Head{ClusterID: cluster, Epoch: p.Epoch, Seq: p.Seq, Hash: p.Hash}
}

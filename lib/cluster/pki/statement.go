package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"

	"iwx/lib/sys/fault"
)

// Domains of signatures over statements: one for an answer is not valid for anything else.
const (
	answerDomain  = "iwx answer v1"
	requestDomain = "iwx request v1"
)

// Statement is the signed form of a message between the manager and one node. A process that
// forwards it can neither change it, nor use it for another node, nor replay it.
type Statement struct {
	ClusterID string
	NodeID    string
	Asked     []byte // the request, with a nonce of the side that verifies
	Text      []byte
}

// message returns the bytes to sign. It has a hash of the text, which Ed25519 would otherwise
// hash twice.
func (s *Statement) message(domain string) []byte {
	text := sha256.Sum256(s.Text)
	return fields([]byte(domain), []byte(s.ClusterID), []byte(s.NodeID), s.Asked, text[:])
}

// fields returns the fields, each with its length before it (uint32, big-endian), so that no
// two lists have the same bytes.
func fields(list ...[]byte) []byte {
	var m []byte
	for _, b := range list {
		m = binary.BigEndian.AppendUint32(m, uint32(len(b)))
		m = append(m, b...)
	}
	return m
}

// SignAnswer signs a statement by the manager with the log key.
func SignAnswer(key ed25519.PrivateKey, s Statement) []byte {
	return ed25519.Sign(key, s.message(answerDomain))
}

// VerifyAnswer fails unless sig is the log key's signature of the statement.
func VerifyAnswer(pub ed25519.PublicKey, s Statement, sig []byte) error {
	if len(pub) != ed25519.PublicKeySize || !ed25519.Verify(pub, s.message(answerDomain), sig) {
		return fault.New(fault.Failed, "the response does not have a valid signature from the manager's log key for this request")
	}
	return nil
}

// SignRequest signs a statement by a node with the key of its certificate.
func SignRequest(key crypto.Signer, s Statement) ([]byte, error) {
	m := s.message(requestDomain)
	if _, is := key.Public().(ed25519.PublicKey); is {
		return key.Sign(rand.Reader, m, crypto.Hash(0))
	}
	digest := sha256.Sum256(m)
	return key.Sign(rand.Reader, digest[:], crypto.SHA256)
}

// VerifyRequest fails unless sig is the signature of the statement by the key of a node's
// certificate.
func VerifyRequest(pub crypto.PublicKey, s Statement, sig []byte) error {
	m, good := s.message(requestDomain), false
	switch pub := pub.(type) {
	case ed25519.PublicKey:
		good = ed25519.Verify(pub, m, sig)
	case *ecdsa.PublicKey:
		digest := sha256.Sum256(m)
		good = ecdsa.VerifyASN1(pub, digest[:], sig)
	}
	if !good {
		return fault.New(fault.Failed, "the request is not signed with the key in the node's certificate")
	}
	return nil
}

// headDomain keeps signatures over heads from being taken for anything else.
const headDomain = "iwx log head v1"

// Head is the newest record of a cluster's log that a signature vouches for,
// and through the hash chain everything before it.
type Head struct {
	ClusterID string
	Epoch     uint64
	Seq       uint64
	Hash      [32]byte // of record Seq
}

func (h Head) message() []byte {
	return fields([]byte(headDomain), []byte(h.ClusterID),
		binary.BigEndian.AppendUint64(nil, h.Epoch), binary.BigEndian.AppendUint64(nil, h.Seq), h.Hash[:])
}

// NewLogKey returns a new key for signing the log.
func NewLogKey() (ed25519.PrivateKey, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	return key, err
}

// LogPublic returns the public half of a log key.
func LogPublic(key ed25519.PrivateKey) ed25519.PublicKey {
	return key.Public().(ed25519.PublicKey)
}

// SignHead returns the 64-byte signature of a head. The same head gives the
// same signature.
func SignHead(key ed25519.PrivateKey, h Head) []byte { return ed25519.Sign(key, h.message()) }

// VerifyHead fails unless sig is the log key's signature of h.
func VerifyHead(pub ed25519.PublicKey, h Head, sig []byte) error {
	if len(pub) != ed25519.PublicKeySize || !ed25519.Verify(pub, h.message(), sig) {
		return fault.New(fault.Failed, "log head %d:%d is not signed by the manager's log key", h.Epoch, h.Seq)
	}
	return nil
}

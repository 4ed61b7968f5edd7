// Package join makes and reads the tokens with which servers join a cluster, and compares a new
// node with its manager.
//
// With the address and the pin in its token, a node reaches the manager and recognises it. The
// token is secret until it is used. The package does not store tokens, and sends nothing.
package join

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"encoding/hex"
	"log/slog"
	"net/netip"

	"iwx/lib/cluster/pki"
)

// ID names a token in lists and in the store. It is not secret.
type ID [8]byte

// String returns the id as 16 hexadecimal digits.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// Secret is the 128-bit part of a token that proves its possession. It does not
// show itself when printed or logged.
type Secret [16]byte

// String hides the secret.
func (Secret) String() string { return "(hidden)" }

// GoString hides the secret from %#v.
func (Secret) GoString() string { return "(hidden)" }

// LogValue hides the secret from slog.
func (Secret) LogValue() slog.Value { return slog.StringValue("(hidden)") }

// Hash is the hash of a secret, which the manager stores. The secret has 128 random bits, so
// nobody can find it by trying.
type Hash [sha256.Size]byte

// Hash returns the hash of the secret.
func (s Secret) Hash() Hash {
	return sha256.Sum256(append([]byte("iwx join secret v1"), s[:]...))
}

// Matches reports in constant time whether s is the secret of h.
func (h Hash) Matches(s Secret) bool {
	got := s.Hash()
	return subtle.ConstantTimeCompare(got[:], h[:]) == 1
}

// Sign returns the HMAC-SHA256 of the parts, with the hash as the key: only the server with the
// secret and the manager, which keeps its hash, can compute it. about names the use, so that a
// signature for one use is not valid for another.
func (h Hash) Sign(about string, parts ...[]byte) []byte {
	mac := hmac.New(sha256.New, h[:])
	for _, part := range append([][]byte{[]byte("iwx join v1"), []byte(about)}, parts...) {
		mac.Write(binary.BigEndian.AppendUint64(nil, uint64(len(part))))
		mac.Write(part)
	}
	return mac.Sum(nil)
}

// Token is an invitation to one new node.
type Token struct {
	Manager netip.AddrPort // of the API: quorum IP and port
	Pin     pki.Pin        // of the cluster CA
	ID      ID
	Secret  Secret
}

// NewToken makes a token with a random id and secret.
func NewToken(manager netip.AddrPort, pin pki.Pin) Token {
	t := Token{Manager: netip.AddrPortFrom(manager.Addr().Unmap(), manager.Port()), Pin: pin}
	rand.Read(t.ID[:]) // never fails, crypto/rand
	copy(t.ID[:], signedMark)
	rand.Read(t.Secret[:])
	return t
}

// RejoinToken returns the token with which a replaced manager of that name and epoch joins as the standby. It and its
// successor both derive it from logKey, the private key that only managers have.
func RejoinToken(manager netip.AddrPort, pin pki.Pin, logKey []byte, name string, epoch uint64) Token {
	t := NewToken(manager, pin)
	sum := Hash(sha256.Sum256(logKey)).Sign("rejoin", []byte(name), binary.BigEndian.AppendUint64(nil, epoch))
	copy(t.ID[len(signedMark):], sum)
	copy(t.Secret[:], sum[len(t.ID):])
	return t
}

// signedMark begins every token id. It cannot change, since a replaced manager and its successor may derive a RejoinToken
// with different versions.
const signedMark = "\x51\x9d"

// String hides the secret. Text returns the whole token.
func (t Token) String() string { return "token " + t.ID.String() }

// The bytes of a token, version 1, big-endian:
//
//	 1      length of the address, 4 or 16
//	 4, 16  address
//	 2      port
//	32      pin
//	 8      id
//	16      secret
//	 4      start of SHA-256 over checkDomain and all before
const (
	fixedSize   = 1 + 2 + pki.PinSize + 8 + 16
	checkSize   = 4
	checkDomain = "iwx join token v1"
)

// Text returns the token as one line without spaces: "iwx1-" and 108 letters
// and digits for IPv4, 127 for IPv6.
func (t Token) Text() string {
	addr := t.Manager.Addr().AsSlice()
	b := append([]byte{byte(len(addr))}, addr...)
	b = binary.BigEndian.AppendUint16(b, t.Manager.Port())
	b = append(b, t.Pin[:]...)
	b = append(b, t.ID[:]...)
	b = append(b, t.Secret[:]...)
	return prefix + alphabet.EncodeToString(append(b, checksum(b)...))
}

func checksum(b []byte) []byte {
	sum := sha256.Sum256(append([]byte(checkDomain), b...))
	return sum[:checkSize]
}

// unmarshal decodes the bytes of a token, and reports whether they are valid. b has the size that its first
// byte, the length of the address, requires.
func unmarshal(b []byte) (Token, bool) {
	body := b[:len(b)-checkSize]
	if !bytes.Equal(checksum(body), b[len(body):]) {
		return Token{}, false
	}
	addr, rest := body[1:1+body[0]], body[1+body[0]:]
	a, _ := netip.AddrFromSlice(addr)
	t := Token{Manager: netip.AddrPortFrom(a, binary.BigEndian.Uint16(rest))}
	rest = rest[2:]
	rest = rest[copy(t.Pin[:], rest):]
	rest = rest[copy(t.ID[:], rest):]
	copy(t.Secret[:], rest)
	// Refuse an IPv4 address in 16 bytes, so that a token has only one text.
	return t, !a.Is4In6()
}

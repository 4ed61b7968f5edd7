package queue

import (
	"bytes"
	"cmp"
	"compress/flate"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/crypto/chacha20poly1305"
)

// SealedChange is a change as it is in the log. All nodes store it, and none can read it.
type SealedChange struct {
	Generation uint64 // of the data key
	Key        []byte // the data key, encrypted to the recovery key; in the first record of a whole state only
	Records    int    // how many records, with this one, were written in its transaction; 0: more follow
	Text       []byte // the nonce, and the encrypted Change
	State      bool   // it is part of the whole state, which has its transaction to itself
	Covered    uint64 // changes up to this record are not needed any more, once this one is stored
}

// DataKeySize is the length of a data key in bytes.
const DataKeySize = chacha20poly1305.KeySize

// changeDomain is authenticated with the text.
const changeDomain = "iwx change v1"

// ErrSealed is in the chain of the error for a change that does not open.
var ErrSealed = errors.New("the data key cannot decrypt this change")

// A text from compressedFrom bytes on, as of a whole state, is compressed: it begins with the
// byte compressed, which no other text does.
const (
	compressedFrom = 16 << 10
	compressed     = 0
)

// Seal encodes a change, compresses it if it is large, and encrypts it with the data key. It returns a
// random nonce followed by the ciphertext (XChaCha20-Poly1305).
func (c *Change) Seal(key []byte) ([]byte, error) {
	aead, err := chacha20poly1305.NewX(key)
	if err != nil {
		return nil, err
	}
	text := c.Encode()
	if len(text) >= compressedFrom {
		short := bytes.NewBuffer([]byte{compressed})
		w, _ := flate.NewWriter(short, flate.DefaultCompression) // It fails only for an invalid level.
		_, err := w.Write(text)
		if err := cmp.Or(err, w.Close()); err != nil {
			return nil, err
		}
		text = short.Bytes()
	}
	sealed := make([]byte, aead.NonceSize(), aead.NonceSize()+len(text)+aead.Overhead())
	rand.Read(sealed)
	return aead.Seal(sealed, sealed, text, []byte(changeDomain)), nil
}

// Open decrypts the change. The error wraps ErrSealed if the key is another one or the text was changed.
func (s *SealedChange) Open(key []byte) (*Change, error) {
	aead, err := chacha20poly1305.NewX(key)
	if err != nil {
		return nil, err
	}
	if len(s.Text) < aead.NonceSize() {
		return nil, ErrSealed
	}
	text, err := aead.Open(nil, s.Text[:aead.NonceSize()], s.Text[aead.NonceSize():], []byte(changeDomain))
	if err != nil {
		return nil, ErrSealed
	}
	if len(text) > 0 && text[0] == compressed {
		if text, err = io.ReadAll(flate.NewReader(bytes.NewReader(text[1:]))); err != nil {
			return nil, fmt.Errorf("change: %w", err)
		}
	}
	return DecodeChange(text)
}

// changeNode is the id in the targets of a change. No node has it: ids are random.
const changeNode = "state"

// changeTargets are ChangeTargets, encoded.
const changeTargets = "\x01\x01\x01\x03\x02\x05" + changeNode

// ChangeTargets returns the targets of the records that hold changes.
func ChangeTargets() Targets { return Nodes(changeNode) }

// IsChange reports whether the record holds a change of the manager's state. To nodes of
// earlier versions it is a command for another node.
func (r *Record) IsChange() bool { return r.Kind == KindCommand && string(r.Targets) == changeTargets }

// KindName returns what the record is: a command, a change of the state, or another kind.
func (r *Record) KindName() string {
	if r.IsChange() {
		return "change"
	}
	return r.Kind.String()
}

func (s *SealedChange) fields() []field {
	return []field{{1, &s.Generation}, {2, &s.Key}, {3, &s.Records}, {4, &s.Text}, {5, &s.State}, {6, &s.Covered}}
}

// Encode returns the body of the record: a command, for nodes of earlier versions, which erase
// it by its time.
func (s *SealedChange) Encode(at time.Time) []byte {
	c := Command{Argv: []string{changeNode}, Stdin: encode(s.fields()), QueuedAt: at}
	return c.encode()
}

// DecodeSealed reads what SealedChange.Encode wrote.
func DecodeSealed(body []byte) (*SealedChange, error) {
	c, err := DecodeCommand(body)
	if err != nil {
		return nil, err
	}
	s := &SealedChange{}
	if err := decode("a sealed change", c.Stdin, s.fields()); err != nil {
		return nil, fmt.Errorf("sealed change: %w", err)
	}
	return s, nil
}

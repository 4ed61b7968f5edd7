package queue

import (
	"crypto/hmac"
	"crypto/sha256"
	"slices"
)

// DigestKey is the key of the digests that stand for files and passwords in the log. It is derived from the manager's log key, so a
// copy of the log or of state.db does not help to guess a weak secret.
type DigestKey []byte

// ShortDigest is how many bytes of a digest are enough to tell contents apart.
const ShortDigest = 16

// NewDigestKey derives the key from the seed of the log key.
func NewDigestKey(seed []byte) DigestKey {
	return DigestKey(seed).OfSum([]byte("iwx secret digest v1"))
}

// Of returns the keyed digest of a file's content.
func (k DigestKey) Of(content []byte) []byte {
	sum := sha256.Sum256(content)
	return k.OfSum(sum[:])
}

// OfSum returns the keyed digest of the content that has this SHA-256.
func (k DigestKey) OfSum(sum []byte) []byte {
	mac := hmac.New(sha256.New, k)
	mac.Write(sum)
	return mac.Sum(nil)
}

// HasSecrets reports whether any file of the push is a secret.
func (p *Push) HasSecrets() bool {
	return slices.ContainsFunc(p.Items, func(it Item) bool { return it.Secret })
}

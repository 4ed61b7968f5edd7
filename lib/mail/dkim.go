package mail

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"math/big"

	"iwx/lib/sys/fault"
)

// Selector is the name of the keys with which the cluster signs mail. Others find the public key of a domain
// at Selector._domainkey.DOMAIN.
const Selector = "iwx"

// keyBits is the size of a key: RFC 8301 §3.2. Few receivers know Ed25519, with its shorter records.
const keyBits = 2048

// NewKey returns a private key for DKIM, in PEM.
func NewKey() (string, error) {
	key, err := rsa.GenerateKey(rand.Reader, keyBits)
	if err != nil {
		return "", err
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})), nil
}

// KeyRecord returns the text of the DNS record for a private key: RFC 6376 §3.6.1.
func KeyRecord(key string) (string, error) {
	block, _ := pem.Decode([]byte(key))
	if block == nil {
		return "", fault.Errorf("the DKIM key is not in PEM format")
	}
	// Package x509 would also verify the primes, which takes too long for thousands of zones. See RFC 8017 §A.1.2.
	var private struct {
		Version int
		N       *big.Int
		E       int
	}
	if _, err := asn1.Unmarshal(block.Bytes, &private); err != nil {
		return "", fmt.Errorf("DKIM key: %w", err)
	}
	public, err := x509.MarshalPKIXPublicKey(&rsa.PublicKey{N: private.N, E: private.E})
	return "v=DKIM1; k=rsa; p=" + base64.StdEncoding.EncodeToString(public), err
}

package site

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/sys/fault"
)

// issued is a certificate with its key.
type issued struct {
	*x509.Certificate
	private   crypto.Signer
	cert, key []byte // in PEM
}

// today returns the time of the tests.
func today() time.Time { return time.Date(2026, 11, 24, 0, 0, 0, 0, time.UTC) }

// issue makes a certificate that is signed by another, or by itself; change may be nil.
func issue(t *testing.T, by *issued, private crypto.Signer, common string, change func(*x509.Certificate)) *issued {
	t.Helper()
	draft := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: common}, BasicConstraintsValid: true, IsCA: !strings.Contains(common, "."),
		NotBefore: today().AddDate(0, -1, 0), NotAfter: today().AddDate(0, 1, 0), SubjectKeyId: []byte(common),
	}
	if !draft.IsCA {
		draft.DNSNames = []string{common, "*." + common}
	}
	if change != nil {
		change(draft)
	}
	parent, signer := draft, private
	if by != nil {
		parent, signer = by.Certificate, by.private
	}
	der, err := x509.CreateCertificate(rand.Reader, draft, parent, private.Public(), signer)
	if err != nil {
		t.Fatal(err)
	}
	c, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	raw, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return &issued{c, private, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw})}
}

func curve(t *testing.T, c elliptic.Curve) crypto.Signer {
	t.Helper()
	k, err := ecdsa.GenerateKey(c, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func rsaKey(t *testing.T, bits int) crypto.Signer {
	t.Helper()
	k, err := rsa.GenerateKey(rand.Reader, bits)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func join(parts ...[]byte) []byte { return slices.Concat(parts...) }

// TestParsePair: any form of a pair results in the same text, with the certificates in order and
// one key.
func TestParsePair(t *testing.T) {
	root := issue(t, nil, curve(t, elliptic.P384()), "Root", nil)
	middle := issue(t, root, curve(t, elliptic.P256()), "Middle", nil)
	own := issue(t, middle, curve(t, elliptic.P256()), "example.org", nil)
	other := issue(t, root, curve(t, elliptic.P256()), "example.net", nil)
	ec, err := x509.MarshalECPrivateKey(own.private.(*ecdsa.PrivateKey))
	if err != nil {
		t.Fatal(err)
	}
	sec1 := join([]byte("-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: ec}))
	want := string(join(own.cert, middle.cert, root.cert, own.key))
	replaced := func(old, with string) []byte {
		return bytes.ReplaceAll(join(own.cert, middle.cert, root.cert), []byte(old), []byte(with))
	}
	for name, tt := range map[string]struct{ cert, key []byte }{
		"in order":            {join(own.cert, middle.cert, root.cert), own.key},
		"the chain first":     {join(root.cert, middle.cert, own.cert), own.key},
		"a key in front":      {join(other.key, own.cert, middle.cert, root.cert), own.key},
		"all in both":         {join(own.key, own.cert, middle.cert, root.cert), join(own.key, own.cert, middle.cert)},
		"two keys":            {join(own.cert, middle.cert, root.cert), join(other.key, own.key)},
		"key of another form": {join(own.cert, middle.cert, root.cert), sec1},
		"text between":        {join([]byte("Bag Attributes\n  x: 1\n"), own.cert, []byte("\nsubject=x\n"), middle.cert, root.cert), own.key},
		"joined":              {replaced("-----\n-----BEGIN", "----------BEGIN"), own.key},
		"indented":            {replaced("\n", "  \n\t "), own.key},
		"escaped":             {replaced("\n", `\n`), own.key},
		"twice":               {join(own.cert, own.cert, middle.cert, middle.cert, root.cert), own.key},
	} {
		p, err := ParsePair(tt.cert, tt.key, []string{"example.org", "www.example.org"}, today())
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if string(p.PEM) != want || p.Digest != PairDigest(p.PEM) || len(p.Warnings) > 0 {
			t.Errorf("%s: %s\n%v", name, p.PEM, p)
		}
		if err := CheckPair(p.PEM); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := CheckCovers([]byte(want), []string{"example.org"}); err != nil {
		t.Error(err)
	}
	if err := CheckCovers([]byte(want), []string{"example.net"}); err == nil {
		t.Error("a certificate is for any name")
	}
	if err := CheckCovers(nil, nil); err == nil {
		t.Error("no certificate was read")
	}

	for want, cert := range map[string][]byte{
		"the file does not include the certificate of the issuer, Middle": own.cert,
		"the certificate for Root was omitted":                            join(own.cert, root.cert),
		"the certificate for example.net was omitted":                     join(own.cert, middle.cert, other.cert),
		"expires soon, on 2026-11-25":                                     issue(t, nil, own.private, "example.org", func(c *x509.Certificate) { c.NotAfter = today().Add(30 * time.Hour) }).cert,
		"chain certificate for Old has expired": func() []byte {
			old := issue(t, nil, curve(t, elliptic.P256()), "Old", func(c *x509.Certificate) { c.NotAfter = today().Add(-time.Hour) })
			return join(issue(t, old, own.private, "example.org", nil).cert, old.cert)
		}(),
	} {
		p, err := ParsePair(cert, own.key, nil, today())
		if err != nil || !strings.Contains(strings.Join(p.Warnings, "; "), want) {
			t.Errorf("%v, %v; want %s", p, err, want)
		}
	}
}

// TestLongestChain: of several certificates of an authority, clients get those that are valid longest.
func TestLongestChain(t *testing.T) {
	until := func(days int) func(*x509.Certificate) {
		return func(c *x509.Certificate) { c.NotAfter = today().AddDate(0, 0, days) }
	}
	oldRoot := issue(t, nil, curve(t, elliptic.P256()), "Old root", until(-1))
	root := issue(t, nil, curve(t, elliptic.P256()), "Root", until(300))
	key := curve(t, elliptic.P256())
	expired := issue(t, root, key, "Middle", until(-1))
	byOldRoot := issue(t, oldRoot, key, "Middle", until(200))
	future := issue(t, root, key, "Middle", func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = today().AddDate(0, 0, 9), today().AddDate(1, 0, 0)
	})
	good := issue(t, root, key, "Middle", until(100))
	own := issue(t, good, curve(t, elliptic.P256()), "example.org", until(50))
	want := join(own.cert, good.cert, root.cert, own.key)
	for name, cert := range map[string][]byte{
		"expired first":          join(own.cert, expired.cert, good.cert, root.cert),
		"expired last":           join(own.cert, good.cert, expired.cert, root.cert),
		"signed by an old root":  join(own.cert, byOldRoot.cert, good.cert, oldRoot.cert, root.cert),
		"not valid yet":          join(own.cert, future.cert, good.cert, root.cert),
		"all, the root in front": join(root.cert, oldRoot.cert, own.cert, future.cert, expired.cert, byOldRoot.cert, good.cert),
	} {
		p, err := ParsePair(cert, own.key, nil, today())
		if err != nil || !bytes.Equal(p.PEM, want) {
			t.Errorf("%s: %v, %v", name, p, err)
		} else if text := strings.Join(p.Warnings, "; "); strings.Contains(text, "Middle") {
			t.Errorf("%s: %s", name, text)
		}
	}

	// authorities that have signed each other
	a, b := issue(t, nil, key, "A", nil), issue(t, nil, root.private, "B", nil)
	ab, ba := issue(t, b, key, "A", nil), issue(t, a, root.private, "B", nil)
	leaf := issue(t, a, own.private, "example.org", nil)
	if p, err := ParsePair(join(leaf.cert, ab.cert, ba.cert), own.key, nil, today()); err != nil || !bytes.Equal(p.PEM, join(leaf.cert, ab.cert, ba.cert, own.key)) {
		t.Errorf("a circle: %v, %v", p, err)
	}
}

// TestBadPairs: the error names the kind of each wrong file.
func TestBadPairs(t *testing.T) {
	private := curve(t, elliptic.P256())
	own := issue(t, nil, private, "example.org", nil)
	other := issue(t, nil, curve(t, elliptic.P256()), "example.org", nil)
	at := func(change func(*x509.Certificate)) []byte { return issue(t, nil, private, "example.org", change).cert }
	block := func(kind string) []byte { return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: []byte("abc")}) }
	der, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		cert, key []byte
		want      string
	}{
		{own.cert, other.key, "the key does not match the certificate"},
		{own.cert, []byte("no key"), "the file contains no private key"},
		{[]byte("no"), own.key, "the file contains no certificate"},
		{nil, own.key, "the file contains no certificate"},
		{own.key, own.cert, "the file contains no certificate, only the following: PRIVATE KEY"},
		{block("CERTIFICATE REQUEST"), own.key, "the file contains no certificate, only the following: CERTIFICATE REQUEST"},
		{block("PKCS7"), own.key, "the file contains no certificate, only the following: PKCS7"},
		{block("CERTIFICATE"), own.key, "certificate 1 in the file cannot be read"},
		{own.cert[:len(own.cert)/2], own.key, "the file is damaged: 1 of its 1 blocks"},
		{own.Raw, own.key, "is a certificate in DER, not PEM"},
		{own.cert, der, "is a key in DER, not PEM"},
		{[]byte("\x30\x82\x01\x00\x02\x01\x03\x30"), own.key, "is PKCS #12 (PFX), not PEM"},
		{[]byte("\x30\x80\x06\x09\x2a"), own.key, "is PKCS #7, not PEM"},
		{[]byte("\xfe\xed\xfe\xed\x00"), own.key, "is a Java keystore, not PEM"},
		{own.cert, block("ENCRYPTED PRIVATE KEY"), "the key is encrypted"},
		{own.cert, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED", "DEK-Info": "AES-256-CBC,00"}, Bytes: []byte("x")}), "the key is encrypted"},
		{own.cert, block("OPENSSH PRIVATE KEY"), "this is an OpenSSH login key, not a TLS"},
		{own.cert, block("DSA PRIVATE KEY"), "cannot read the key"},
		{at(func(c *x509.Certificate) { c.DNSNames = []string{"a.example"} }), own.key, "the certificate is not valid for example.org, www.example.org"},
		{at(func(c *x509.Certificate) { c.NotAfter = today().Add(-time.Hour) }), own.key, "the certificate expired on 2026-11-23"},
		{at(func(c *x509.Certificate) { c.NotBefore = today().Add(time.Hour) }), own.key, "the certificate is not valid before 2026-11-24 01:00:00"},
	} {
		if _, err := ParsePair(tt.cert, tt.key, []string{"example.org", "www.example.org"}, today()); err == nil || !strings.Contains(err.Error(), tt.want) || fault.CodeOf(err) != fault.Usage {
			t.Errorf("%v; want %q", err, tt.want)
		}
	}
}

// TestStrength: a certificate with which apache2 would not start is refused, at any place of the
// chain, and found among the stored pairs.
func TestStrength(t *testing.T) {
	strong := rsaKey(t, 2048)
	sha1 := func(c *x509.Certificate) { c.SignatureAlgorithm = x509.SHA1WithRSA }
	_, edwards, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	root := issue(t, nil, strong, "Root", sha1)
	small := issue(t, root, rsaKey(t, 1024), "Small", nil)
	hashed := issue(t, root, rsaKey(t, 2048), "Hashed", sha1)
	namesake := issue(t, nil, strong, "example.org", sha1)
	namesake.SubjectKeyId = nil // so that what it signs names no key
	for name, tt := range map[string]struct {
		by      *issued
		private crypto.Signer
		change  func(*x509.Certificate)
		want    string
	}{
		"RSA 2048":                     {root, strong, nil, ""},
		"P-521":                        {root, curve(t, elliptic.P521()), nil, ""},
		"Ed25519":                      {root, edwards, nil, ""},
		"SHA-1 by itself":              {nil, strong, sha1, ""},
		"RSA 1024":                     {root, rsaKey(t, 1024), nil, "the certificate for example.org has an RSA key of 1024 bits; the minimum is 2048"},
		"P-224":                        {root, curve(t, elliptic.P224()), nil, "the certificate for example.org has a key on curve P-224"},
		"SHA-1":                        {root, strong, sha1, "the certificate for example.org is signed with SHA1-RSA"},
		"SHA-1 in the chain":           {hashed, strong, nil, "the certificate for Hashed is signed with SHA1-RSA"},
		"SHA-1 by another of its name": {namesake, curve(t, elliptic.P256()), sha1, "the certificate for example.org is signed with SHA1-RSA"},
		"1024 in the chain":            {small, strong, nil, "the certificate for Small has an RSA key of 1024 bits"},
	} {
		c := issue(t, tt.by, tt.private, "example.org", tt.change)
		chain := c.cert
		if tt.by != nil {
			chain = join(c.cert, tt.by.cert, root.cert)
		}
		_, parsed := ParsePair(chain, c.key, nil, today())
		stored := CheckPair(join(chain, c.key))
		for _, err := range []error{parsed, stored} {
			if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("%s: %v, want %q", name, err, tt.want)
			}
		}
	}

	// A stored pair begins with the key of another certificate, and servers use the first key.
	own, other := issue(t, nil, strong, "example.org", nil), issue(t, nil, rsaKey(t, 2048), "example.org", nil)
	if err := CheckPair(join(other.key, own.cert, own.key)); err == nil {
		t.Error("a pair with another key in front is good")
	}
}

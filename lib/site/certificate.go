package site

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Pair is the certificate of a site with its chain and its private key.
type Pair struct {
	PEM      []byte   // the certificate, its issuers in order, the key: as web servers read them from one file
	Digest   string   // PairDigest of PEM
	Warnings []string // what works and is probably a mistake, a sentence each
}

// maxClockError is how far this server's clock may be behind that of the authority, which can issue a
// certificate that is valid from this second on.
const maxClockError = time.Minute

// ParsePair reads a certificate and its key, both in PEM, for a site with these names. It
// returns the same text for the same pair, without anything else that the files contain.
// It fails with fault.Usage if the key belongs to another certificate, if web servers or
// browsers refuse the certificate, or if that is not valid now or for all of the names.
func ParsePair(cert, key []byte, names []string, now time.Time) (*Pair, error) {
	certificates, err := readCertificates(cert)
	if err != nil {
		return nil, err
	}
	keys, err := readKeys(key)
	if err != nil {
		return nil, err
	}

	// The site's certificate is the first that has a key.
	var leaf *x509.Certificate
	var private crypto.Signer
	for _, c := range certificates {
		public, ok := c.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
		i := slices.IndexFunc(keys, func(key crypto.Signer) bool { return ok && public.Equal(key.Public()) })
		if i >= 0 {
			leaf, private = c, keys[i]
			break
		}
	}
	switch {
	case leaf == nil:
		return nil, fault.Hint(fault.New(fault.Usage, "the key does not match the certificate"), "the certificate is for %s", nameOf(certificates[0].Subject))
	case now.After(leaf.NotAfter):
		return nil, fault.New(fault.Usage, "the certificate expired on %s", leaf.NotAfter.UTC().Format(time.DateOnly))
	case now.Add(maxClockError).Before(leaf.NotBefore):
		return nil, fault.New(fault.Usage, "the certificate is not valid before %s, but the time here is %s", leaf.NotBefore.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
	}
	if err := covers(leaf, names); err != nil {
		return nil, err
	}

	chain := longestChain(leaf, certificates, now)
	for _, c := range chain {
		if err := checkStrength(c); err != nil {
			return nil, err
		}
	}

	// Write chain and key anew.
	var text []byte
	for _, c := range chain {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	der, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return nil, err
	}
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...)
	return &Pair{PEM: text, Digest: PairDigest(text), Warnings: warnings(chain, certificates, now)}, nil
}

// longestChain returns leaf and its issuers, in order, as far as they are among the certificates in file. An
// issuer can be there several times, after it was renewed or cross-signed. Then it chooses the chain that
// stays valid longest.
func longestChain(leaf *x509.Certificate, file []*x509.Certificate, now time.Time) (chain []*x509.Certificate) {
	type link struct {
		issuer *x509.Certificate
		until  time.Time // when the first certificate of the chain from here on expires
	}
	links := map[*x509.Certificate]*link{} // nil while it is made: certificates can sign each other
	// follow finds the best issuer of c, and stores it in links. It returns nil in a cycle.
	var follow func(c *x509.Certificate) *link
	follow = func(c *x509.Certificate) *link {
		if known, is := links[c]; is {
			return known
		}
		links[c] = nil
		best := &link{}
		for _, issuer := range file {
			if selfSigned(c) || !bytes.Equal(issuer.RawSubject, c.RawIssuer) || c.CheckSignatureFrom(issuer) != nil {
				continue
			}
			if next := follow(issuer); next != nil && (best.issuer == nil || next.until.After(best.until)) {
				best = &link{issuer, next.until}
			}
		}
		switch {
		case now.Add(maxClockError).Before(c.NotBefore):
			best.until = time.Time{} // not valid yet: any other chain is better
		case best.issuer == nil || c.NotAfter.Before(best.until):
			best.until = c.NotAfter
		}
		links[c] = best
		return best
	}
	follow(leaf)
	for c := leaf; c != nil; c = links[c].issuer {
		chain = append(chain, c)
	}
	return chain
}

// warnings returns a sentence for each reason why clients may refuse a chain, now or soon, and for each
// certificate of file that the chain does not use.
func warnings(chain, file []*x509.Certificate, now time.Time) (list []string) {
	const soon = 7 * 24 * time.Hour // somebody who replaces a certificate has one for longer
	leaf, last := chain[0], chain[len(chain)-1]
	if leaf.NotAfter.Sub(now) < soon {
		list = append(list, fmt.Sprintf("the certificate expires soon, on %s", leaf.NotAfter.UTC().Format(time.DateTime)))
	}
	for _, c := range chain[1:] {
		if now.After(c.NotAfter) {
			list = append(list, fmt.Sprintf("the chain certificate for %s has expired", nameOf(c.Subject)))
		}
	}
	if !selfSigned(last) && len(chain) == 1 {
		list = append(list, fmt.Sprintf("the file does not include the certificate of the issuer, %s: clients that do not have it will reject the site", nameOf(last.Issuer)))
	}
	for _, c := range file {
		same := func(used *x509.Certificate) bool { // or another certificate of the same authority
			return bytes.Equal(c.RawSubject, used.RawSubject) && bytes.Equal(c.RawSubjectPublicKeyInfo, used.RawSubjectPublicKeyInfo)
		}
		if !slices.ContainsFunc(chain, same) {
			list = append(list, fmt.Sprintf("the certificate for %s was omitted: it is not part of the chain", nameOf(c.Subject)))
		}
	}
	return list
}

func nameOf(n pkix.Name) string { return cmp.Or(n.CommonName, n.String(), "an unnamed subject") }

// selfSigned reports whether OpenSSL considers a certificate self-signed, and therefore ignores
// how it is signed: EXFLAG_SS in X509_get_extension_flags(3). The name alone does not decide:
// another key with that name may have signed it. A root that names its issuer's key only by
// a serial number is not recognised.
func selfSigned(c *x509.Certificate) bool {
	sameKey := bytes.Equal(c.AuthorityKeyId, c.SubjectKeyId)
	if len(c.AuthorityKeyId) == 0 {
		// 2.5.29.35 is the authority key identifier. If it is there without a key id, it has a serial
		// number.
		sameKey = !slices.ContainsFunc(c.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 35}) })
	}
	sameAlgorithm := strings.Contains(c.SignatureAlgorithm.String(), c.PublicKeyAlgorithm.String()) // "SHA1-RSA", "RSA"
	return bytes.Equal(c.RawSubject, c.RawIssuer) && sameKey && sameAlgorithm
}

// checkStrength fails if the key or the signature of a certificate is too weak for web servers. This has to
// be checked here: Apache's own test accepts such a certificate, and Apache then ends at the reload.
func checkStrength(c *x509.Certificate) error {
	bad := func(format string, args ...any) error {
		return fault.Hint(fault.New(fault.Usage, "the certificate for %s "+format, append([]any{nameOf(c.Subject)}, args...)...),
			"web servers and browsers would reject it; get a new certificate with a new key")
	}
	const leastRSA = 2048 // bits, at OpenSSL's default security level 2: SSL_CTX_set_security_level(3)
	switch key := c.PublicKey.(type) {
	case *rsa.PublicKey:
		if bits := key.N.BitLen(); bits < leastRSA {
			return bad("has an RSA key of %d bits; the minimum is %d", bits, leastRSA)
		}
	case *ecdsa.PublicKey:
		if !slices.Contains([]elliptic.Curve{elliptic.P256(), elliptic.P384(), elliptic.P521()}, key.Curve) {
			return bad("has a key on curve %s instead of P-256, P-384 or P-521", key.Params().Name)
		}
	case ed25519.PublicKey:
	default:
		return bad("has a key that is not RSA, P-256, P-384, P-521 or Ed25519")
	}
	strong := []x509.SignatureAlgorithm{
		x509.SHA256WithRSA, x509.SHA384WithRSA, x509.SHA512WithRSA, x509.SHA256WithRSAPSS, x509.SHA384WithRSAPSS, x509.SHA512WithRSAPSS,
		x509.ECDSAWithSHA256, x509.ECDSAWithSHA384, x509.ECDSAWithSHA512, x509.PureEd25519,
	}
	if !selfSigned(c) && !slices.Contains(strong, c.SignatureAlgorithm) {
		return bad("is signed with %s instead of SHA-256 or better", c.SignatureAlgorithm)
	}
	return nil
}

// CheckPair fails if web servers would not load a pair. They load every pair that ParsePair
// returns.
func CheckPair(pair []byte) error {
	certificates, err := readCertificates(pair)
	if err != nil {
		return err
	}
	if _, err := tls.X509KeyPair(pair, pair); err != nil { // like web servers, it takes the first certificate and key
		return fault.New(fault.Usage, "the certificate and its key: %s", strings.TrimPrefix(err.Error(), "tls: "))
	}
	for _, c := range certificates {
		if err := checkStrength(c); err != nil {
			return err
		}
	}
	return nil
}

// PairDigest returns 32 hexadecimal digits that identify a pair.
func PairDigest(pair []byte) string {
	sum := sha256.Sum256(pair)
	return hex.EncodeToString(sum[:16])
}

// Expires returns when the certificate of a pair expires.
func Expires(pair []byte) (time.Time, error) {
	certificates, err := readCertificates(pair)
	if err != nil {
		return time.Time{}, err
	}
	return certificates[0].NotAfter, nil
}

// Leaf returns the certificate of a pair, or nil if it has none.
func Leaf(pair []byte) *x509.Certificate {
	certificates, err := readCertificates(pair)
	if err != nil {
		return nil
	}
	return certificates[0]
}

// Trusted reports whether this machine trusts the issuer of a pair, as browsers then probably do.
func Trusted(pair []byte, now time.Time) bool {
	certificates, err := readCertificates(pair)
	if err != nil {
		return false
	}
	options := x509.VerifyOptions{Intermediates: x509.NewCertPool(), CurrentTime: now}
	for _, issuer := range certificates[1:] {
		options.Intermediates.AddCert(issuer)
	}
	_, err = certificates[0].Verify(options)
	return err == nil
}

// Uncovered returns those of the names for which a certificate is not valid; all of them for nil.
func Uncovered(leaf *x509.Certificate, names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return leaf != nil && leaf.VerifyHostname(name) == nil })
}

// CheckCovers fails if the certificate of a pair is not valid for all of the names.
func CheckCovers(pair []byte, names []string) error {
	certificates, err := readCertificates(pair)
	if err != nil {
		return err
	}
	return covers(certificates[0], names)
}

// covers fails if the certificate is not for all of the names.
func covers(leaf *x509.Certificate, names []string) error {
	missing := Uncovered(leaf, names)
	if len(missing) == 0 {
		return nil
	}
	has := "no names"
	if len(leaf.DNSNames) > 0 {
		has = Few(leaf.DNSNames)
	} else if name := leaf.Subject.CommonName; name != "" {
		has = "no names: browsers ignore " + name + " in its subject and require a subjectAltName"
	}
	return fault.Hint(fault.New(fault.Usage, "the certificate is not valid for %s", Few(missing)), "it is valid for %s", has)
}

// Few lists the first names for a message, and counts the others.
func Few(names []string) string {
	const most = 5
	text := strings.Join(names[:min(most, len(names))], ", ")
	if more := len(names) - most; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// Damage that PEM takes when people copy it, and that can be repaired: blocks without a line
// end between them, and indented lines.
var (
	joined   = input.Pattern(`-----[ \t]*-----BEGIN `)
	indented = input.Pattern(`(?m)^[ \t]+|[ \t]+$`)
)

// readPEM decodes the PEM blocks in data (RFC 7468), and returns the result of parse for each; parse returns
// false for a block of another type. It repairs common damage from copying, and ignores text between blocks.
// It fails if a block is unreadable or none matches. want names the content in errors: "certificate".
func readPEM[T any](data []byte, want string, parse func(b *pem.Block) (item T, matches bool, err error)) (list []T, err error) {
	if err := otherFormat(data, want); err != nil {
		return nil, err
	}
	text := bytes.ReplaceAll(data, []byte(`\n`), []byte("\n")) // from JSON, say
	text = joined().ReplaceAll(indented().ReplaceAll(text, nil), []byte("-----\n-----BEGIN "))
	var blocks []*pem.Block
	for b, rest := pem.Decode(text); b != nil; b, rest = pem.Decode(rest) {
		blocks = append(blocks, b)
	}
	switch begun := bytes.Count(text, []byte("-----BEGIN ")); {
	case begun == 0:
		return nil, fault.Hint(fault.New(fault.Usage, "the file contains no %s", want), `PEM data starts with a line "-----BEGIN ..."`)
	case begun > len(blocks):
		return nil, fault.New(fault.Usage, "the file is damaged: %d of its %d blocks cannot be read", begun-len(blocks), begun)
	}
	var others []string
	for _, b := range blocks {
		item, matches, err := parse(b)
		switch {
		case err != nil:
			return nil, err
		case matches:
			list = append(list, item)
		default:
			others = append(others, b.Type)
		}
	}
	if list != nil {
		return list, nil
	}
	err = fault.New(fault.Usage, "the file contains no %s, only the following: %s", want, Few(others))
	switch others[0] {
	case "PKCS7", "CMS":
		err = fault.Hint(err, "openssl pkcs7 -print_certs -in FILE -out FILE.pem")
	case "CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST":
		err = fault.Hint(err, "this is a certificate signing request; use the certificate that was issued for it")
	}
	return nil, err
}

// otherFormat fails if data is in a binary format. The error names the format, and its hint the
// command that converts it to PEM.
func otherFormat(data []byte, want string) error {
	wrongFormat := func(what, command string) error {
		return fault.Hint(fault.New(fault.Usage, "the %s file is %s, not PEM", want, what), "%s", command)
	}
	if bytes.HasPrefix(data, []byte("\xfe\xed\xfe\xed")) {
		return wrongFormat("a Java keystore", "keytool -importkeystore -srckeystore FILE -destkeystore FILE.p12 -deststoretype PKCS12; then: openssl pkcs12 -in FILE.p12 -out FILE.pem -nodes")
	}
	if len(data) == 0 || data[0] != 0x30 || bytes.Contains(data, []byte("-----BEGIN ")) { // a SEQUENCE of ASN.1, and in text the digit 0
		return nil
	}
	// The first element of the sequence tells the formats apart. The rest is not parsed: its
	// length may be indefinite, and a program may have changed line ends in it.
	begin := 2 // after the tag and the length, whose first byte can give the number of further ones
	if len(data) > 1 && data[1] > 0x80 {
		begin += int(data[1] - 0x80)
	}
	head := data[min(len(data), begin):]
	switch {
	case bytes.HasPrefix(head, []byte{2, 1, 3}): // RFC 7292 §4, version 3
		return wrongFormat("PKCS #12 (PFX)", "openssl pkcs12 -in FILE -out FILE.pem -nodes; FILE.pem then contains the certificates and the key")
	case bytes.HasPrefix(head, []byte{2, 1}): // a version: RFC 5208 §5, RFC 8017 §A.1.2, RFC 5915 §3
		return wrongFormat("a key in DER", "openssl pkey -inform DER -in FILE -out FILE.pem")
	case bytes.HasPrefix(head, []byte{6}): // an object identifier: RFC 5652 §3
		return wrongFormat("PKCS #7", "openssl pkcs7 -inform DER -print_certs -in FILE -out FILE.pem")
	case bytes.HasPrefix(head, []byte{0x30}):
		return wrongFormat("a certificate in DER", "openssl x509 -inform DER -in FILE -out FILE.pem")
	}
	return nil
}

// readCertificates returns the certificates in a file, at least one.
func readCertificates(data []byte) ([]*x509.Certificate, error) {
	n := 0
	return readPEM(data, "certificate", func(b *pem.Block) (c *x509.Certificate, matches bool, err error) {
		if b.Type != "CERTIFICATE" && b.Type != "X509 CERTIFICATE" && b.Type != "TRUSTED CERTIFICATE" {
			return nil, false, nil
		}
		n++
		var der asn1.RawValue // in OpenSSL's "trusted" ones, more data follows
		if _, err = asn1.Unmarshal(b.Bytes, &der); err == nil {
			c, err = x509.ParseCertificate(der.FullBytes)
		}
		if err != nil {
			err = fault.New(fault.Usage, "certificate %d in the file cannot be read: %w", n, err)
		}
		return c, true, err
	})
}

// readKeys returns the private keys in a file, at least one.
func readKeys(data []byte) ([]crypto.Signer, error) {
	return readPEM(data, "private key", func(b *pem.Block) (signer crypto.Signer, matches bool, err error) {
		switch {
		case b.Type == "ENCRYPTED PRIVATE KEY" || strings.Contains(b.Headers["Proc-Type"], "ENCRYPTED"):
			return nil, true, fault.Hint(fault.New(fault.Usage, "the key is encrypted, but web servers cannot ask for a password when they start"), "openssl pkey -in FILE -out FILE.key")
		case b.Type == "OPENSSH PRIVATE KEY":
			return nil, true, fault.New(fault.Usage, "this is an OpenSSH login key, not a TLS private key")
		case !strings.HasSuffix(b.Type, "PRIVATE KEY"):
			return nil, false, nil
		}
		// RFC 5208, RFC 8017, RFC 5915: the type of the block may be wrong.
		key, err := x509.ParsePKCS8PrivateKey(b.Bytes)
		if err != nil {
			key, err = x509.ParsePKCS1PrivateKey(b.Bytes)
		}
		if err != nil {
			key, err = x509.ParseECPrivateKey(b.Bytes)
		}
		if err != nil {
			return nil, true, fault.New(fault.Usage, "cannot read the key: it is damaged, or not RSA, P-256, P-384, P-521 or Ed25519")
		}
		signer, matches = key.(crypto.Signer)
		if !matches {
			return nil, true, fault.New(fault.Usage, "this is not a signing key, so it cannot belong to a certificate")
		}
		return signer, true, nil
	})
}

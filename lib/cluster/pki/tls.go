package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"sync/atomic"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// Credentials holds this server's certificate and key for TLS. Set replaces them for new
// handshakes; open connections go on. The zero value has none.
type Credentials struct {
	current atomic.Pointer[tls.Certificate]
}

// NewCredentials returns credentials that hold cert.
func NewCredentials(cert *tls.Certificate) *Credentials {
	c := new(Credentials)
	c.Set(cert)
	return c
}

// Set replaces the certificate.
func (c *Credentials) Set(cert *tls.Certificate) { c.current.Store(cert) }

// Leaf returns the certificate in use, nil if there is none.
func (c *Credentials) Leaf() *x509.Certificate {
	if cert := c.current.Load(); cert != nil {
		return cert.Leaf
	}
	return nil
}

// Pair is a certificate with its key, encoded for another process on the same server.
type Pair struct {
	Certificate []byte `json:"certificate"` // DER
	Key         []byte `json:"key"`         // PKCS #8
}

// Pair returns the certificate in use, with its key.
func (c *Credentials) Pair() (Pair, error) {
	cert := c.current.Load()
	if cert == nil {
		return Pair{}, errors.New("no certificate")
	}
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	return Pair{Certificate: cert.Certificate[0], Key: key}, err
}

// Use replaces the certificate and the key by the pair.
func (c *Credentials) Use(p Pair) error {
	leaf, err := x509.ParseCertificate(p.Certificate)
	if err != nil {
		return err
	}
	key, err := x509.ParsePKCS8PrivateKey(p.Key)
	if err != nil {
		return err
	}
	c.Set(&tls.Certificate{Certificate: [][]byte{p.Certificate}, PrivateKey: key, Leaf: leaf})
	return nil
}

func (c *Credentials) server(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	if cert := c.current.Load(); cert != nil {
		return cert, nil
	}
	return nil, errors.New("no server certificate")
}

// client returns an empty certificate if there is none. The manager's handler then reports that,
// which a TLS alert could not.
func (c *Credentials) client(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	if cert := c.current.Load(); cert != nil {
		return cert, nil
	}
	return new(tls.Certificate), nil
}

// ServerConfig returns the TLS settings of the manager. TLS proves that the client has the key of
// its certificate. The handler verifies the certificate at every request (VerifyClient): a refused
// handshake has no reason for the node, and connections outlive the deletion of a node.
func ServerConfig(creds *Credentials, now func() time.Time) *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS13,
		Time:           now,
		GetCertificate: creds.server,
		ClientAuth:     tls.RequestClientCert,
		NextProtos:     []string{"h2", "http/1.1"},
		// A resumed session would carry the certificate of the first
		// handshake past its renewal.
		SessionTicketsDisabled: true,
	}
}

// ClientConfig returns the TLS settings of a node, which only accepts the manager of the cluster that ca
// belongs to. now is the node's clock, or during a join the manager's, so that a wrong clock does not look
// like an expired certificate.
//
// It accepts a certificate that is not valid yet. A certificate that was valid when the process began does
// not expire because somebody sets the clock ahead.
func ClientConfig(ca *x509.Certificate, creds *Credentials, now func() time.Time) (*tls.Config, error) {
	cluster, err := ClusterID(ca)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	clock := new(wait.Steady)
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		Time:                 now,
		ServerName:           ManagerName(cluster),
		GetClientCertificate: creds.client,
		InsecureSkipVerify:   true, // VerifyConnection does it, with another time
		VerifyConnection: func(s tls.ConnectionState) error {
			leaf := s.PeerCertificates[0]
			_, err := leaf.Verify(x509.VerifyOptions{
				Roots: roots, DNSName: ManagerName(cluster), CurrentTime: notBeforeValid(clock.At(now()), leaf, ca),
			})
			if err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
			}
			return nil
		},
	}, nil
}

// FetchConfig returns TLS settings that accept any server. Use them only to fetch the CA
// certificate, and compare that with the pin of the token. Send no secret over such a connection.
func FetchConfig() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}
}

// CheckPin fails unless ca is the CA of the token.
func CheckPin(ca *x509.Certificate, pin Pin) error {
	got := PinOf(ca)
	if got == pin {
		return nil
	}
	err := fault.New(fault.Failed, "the manager presented a CA with pin %.16s…, but the token expects %.16s…", got, pin)
	return fault.Hint(err, "another host may be answering at this address; "+
		"if the manager was reinstalled, create a new token on it: iwx-node add NAME")
}

package plan

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// handshakeLimit is how long a proxy target may take to show its certificate.
const handshakeLimit = 10 * time.Second

// trustProxy decides how a site verifies its https target, by the certificate that the target shows now. It fails if
// the web servers would not accept that.
func (p *Plan) trustProxy(s *site.Site) error {
	if !s.ProxiesToHTTPS() {
		return nil
	}
	chain, err := p.certificatesOfTarget(s)
	if err != nil {
		return fault.Hint(fault.New(fault.Failed, "cannot get the certificate of %s: %w", s.Proxy, err),
			"start the application, and check that it speaks HTTPS at that port")
	}
	unverified := p.verifyChain(chain, s.Names())
	if unverified == nil {
		s.ProxyTrust = site.ProxyTrust{Target: s.Proxy}
		return nil
	}
	leaf := chain[0]
	trust := site.ProxyTrust{
		Target: s.Proxy,
		Pinned: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw})),
		Name:   nameIn(leaf, s.Domain),
	}
	switch now := p.editor.Now(); {
	case !isSelfSigned(leaf):
		err = unverified
	case now.Before(leaf.NotBefore) || now.After(leaf.NotAfter):
		err = fmt.Errorf("it is valid from %s to %s", leaf.NotBefore.Format(time.DateOnly), leaf.NotAfter.Format(time.DateOnly))
	default:
		err = trust.Check()
	}
	if err != nil {
		return fault.Hint(fault.New(fault.Failed, "cannot trust the certificate of %s: %w", s.Proxy, err),
			"give the application a self-signed certificate, or one for %s from an authority that all servers trust",
			strings.Join(s.Names(), " and "))
	}
	if trust != s.ProxyTrust {
		p.editor.Notef("pinning the self-signed certificate of %s, with the SHA-256 fingerprint %s", s.Proxy, fingerprint(leaf))
	}
	s.ProxyTrust = trust
	return nil
}

// verifiesProxyNames reports whether the certificate of a site's target has to cover each new name.
func verifiesProxyNames(s *site.Site) bool {
	return s.ProxiesToHTTPS() && s.ProxyTrust == site.ProxyTrust{Target: s.Proxy}
}

// followProxy updates the trust of a site whose target was set without the flag, as by an import or a file of accounts.
// That must not fail for a target that is down, so such a target needs a certificate from an authority.
func (p *Plan) followProxy(s *site.Site) error {
	if s.ProxyTrust.Target == s.Proxy {
		return nil
	}
	s.ProxyTrust = site.ProxyTrust{}
	if !s.ProxiesToHTTPS() {
		return nil
	}
	stored, err := p.editor.Store.SiteNamed(p.ctx, s.Domain)
	if err != nil {
		return err
	}
	if stored != nil && stored.Proxy == s.Proxy { // If an earlier version has set it, any certificate may be in use.
		s.ProxyTrust = stored.ProxyTrust
		return nil
	}
	if err := p.trustProxy(s); err != nil {
		s.ProxyTrust = site.ProxyTrust{Target: s.Proxy}
		warning := fmt.Sprintf("site %s: %s; fix that, and run: iwx-site edit %[1]s --proxy %[3]s", s.Domain, fault.Message(err), s.Proxy)
		p.Change.Warnings = append(p.Change.Warnings, warning)
	}
	return nil
}

// certificatesOfTarget returns the chain that a site's target shows to the web server, unverified.
func (p *Plan) certificatesOfTarget(s *site.Site) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(p.ctx, handshakeLimit)
	defer cancel()
	dialer := tls.Dialer{Config: &tls.Config{ServerName: s.Domain, InsecureSkipVerify: true}}
	network, address := s.ProxyAddress(p.editor.Root)
	conn, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates, nil
}

// verifyChain fails unless an authority that this server trusts has issued a certificate for all the names. Apache checks
// the name that the visitor has requested, not that of the target.
func (p *Plan) verifyChain(chain []*x509.Certificate, names []string) error {
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: p.editor.Now()}
	root := p.editor.Root
	authorities, _ := os.ReadFile(filepath.Join("/", root, host.FamilyOf(root).Authorities)) // Without it, none is trusted.
	options.Roots.AppendCertsFromPEM(authorities)
	for _, issuer := range chain[1:] {
		options.Intermediates.AddCert(issuer)
	}
	if _, err := chain[0].Verify(options); err != nil {
		return err
	}
	for _, name := range names {
		if err := chain[0].VerifyHostname(name); err != nil {
			return err
		}
	}
	return nil
}

func isSelfSigned(c *x509.Certificate) bool {
	return bytes.Equal(c.RawIssuer, c.RawSubject) && c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// nameIn returns a name for which OpenSSL accepts a certificate, preferably the domain.
func nameIn(c *x509.Certificate, domain string) string {
	if c.VerifyHostname(domain) == nil {
		return domain
	}
	name := c.Subject.CommonName
	if len(c.DNSNames) > 0 {
		name = c.DNSNames[0]
	}
	return strings.Replace(name, "*", "any", 1)
}

// fingerprint returns the digest of a certificate as openssl-x509(1) prints it.
func fingerprint(c *x509.Certificate) string {
	return strings.ReplaceAll(fmt.Sprintf("% X", sha256.Sum256(c.Raw)), " ", ":")
}

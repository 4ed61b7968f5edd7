package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// NodeID returns the ids of node and cluster in cert. It verifies nothing.
func NodeID(cert *x509.Certificate) (node, cluster string, err error) {
	if len(cert.DNSNames) == 1 {
		label := strings.Split(cert.DNSNames[0], ".")
		if len(label) == 3 && label[1] == "node" && CheckID(label[0]) == nil && CheckID(label[2]) == nil {
			return label[0], label[2], nil
		}
	}
	return "", "", fmt.Errorf("certificate: the names %.200q do not identify a node", cert.DNSNames)
}

// VerifyClient verifies the certificate chain of a TLS peer, leaf first, and returns the id of the
// node. Only the leaf counts, since the CA signs leaves directly. The caller has to check whether the
// node is still a member.
//
// A certificate that is not valid yet is accepted: this manager signed it while its clock was ahead, and
// the node could not get another one.
func VerifyClient(ca *x509.Certificate, chain []*x509.Certificate, now time.Time) (nodeID string, err error) {
	if len(chain) == 0 {
		return "", errors.New("no client certificate")
	}
	leaf := chain[0]
	now = notBeforeValid(now, leaf, ca)
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	_, err = leaf.Verify(x509.VerifyOptions{
		Roots:       roots,
		CurrentTime: now,
		KeyUsages:   []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	nodeID, cluster, nameErr := NodeID(leaf)
	if err == nil {
		return nodeID, nameErr
	}
	// x509's error only has the first fault. Distinguish a node of another iwx cluster, which is
	// mostly a server that was moved, from a certificate of unknown origin.
	invalid := x509.CertificateInvalidError{}
	switch {
	case nameErr == nil && cluster != ca.Subject.CommonName:
		return "", fmt.Errorf("certificate belongs to another cluster, %s", cluster)
	case leaf.CheckSignatureFrom(ca) != nil:
		return "", errors.New("certificate is not signed by the CA of this cluster")
	case now.After(leaf.NotAfter):
		return "", fault.Hint(fmt.Errorf("certificate expired at %s", leaf.NotAfter.UTC().Format(time.RFC3339)),
			"rejoin the node (it keeps its position in the queue): on the manager, run iwx-node add NAME --rejoin, then run iwx-cluster-setup node here")
	case errors.As(err, &invalid) && invalid.Reason == x509.IncompatibleUsage:
		return "", errors.New("certificate is not a node certificate")
	}
	return "", fmt.Errorf("certificate: %w", err)
}

// notBeforeValid returns now, or the latest NotBefore of the certificates if that is later. Verifying at that
// time accepts certificates that are not valid yet because of a wrong clock.
func notBeforeValid(now time.Time, certificates ...*x509.Certificate) time.Time {
	for _, c := range certificates {
		if now.Before(c.NotBefore) {
			now = c.NotBefore
		}
	}
	return now
}

// Verifier verifies the certificates of nodes by one CA, and caches the valid ones, as verifying a
// signature takes longer than most requests. It is safe for concurrent use.
type Verifier struct {
	clock wait.Steady

	mu   sync.Mutex
	good map[string]Member // by the certificate in DER
}

// Member is a node that a valid certificate names. The node may have left the cluster since.
type Member struct {
	ID          string
	Certificate *x509.Certificate
}

// maxGood limits the number of certificates in the cache.
const maxGood = 4096

// Verify is VerifyClient for a certificate in DER; nil means that there is none.
//
// A certificate that was valid when the process began does not expire because somebody sets the clock ahead.
func (v *Verifier) Verify(ca *x509.Certificate, der []byte, now time.Time) (Member, error) {
	now = v.clock.At(now)
	v.mu.Lock()
	m, known := v.good[string(der)]
	v.mu.Unlock()
	if known && !now.After(m.Certificate.NotAfter) {
		return m, nil
	}
	var chain []*x509.Certificate
	if len(der) > 0 {
		leaf, err := x509.ParseCertificate(der)
		if err != nil {
			return Member{}, fmt.Errorf("certificate: %w", err)
		}
		chain = append(chain, leaf)
	}
	id, err := VerifyClient(ca, chain, now)
	if err != nil {
		return Member{}, err
	}
	m = Member{ID: id, Certificate: chain[0]}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.good == nil || len(v.good) >= maxGood {
		v.good = map[string]Member{}
	}
	v.good[string(der)] = m
	return m, nil
}

// ExplainManager adds a hint to the error of a connection, if the cause is the manager's
// certificate.
func ExplainManager(err error) error {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); !ok {
		return err
	}
	invalid := x509.CertificateInvalidError{}
	name := x509.HostnameError{}
	// Go compares names before signatures. The certificate of another cluster's manager has another
	// name too.
	sameCluster := false
	if errors.As(err, &name) {
		cluster, found := strings.CutPrefix(name.Host, "manager")
		sameCluster = found && len(name.Certificate.DNSNames) == 1 && strings.HasSuffix(name.Certificate.DNSNames[0], cluster)
	}
	switch {
	case errors.As(err, &x509.UnknownAuthorityError{}), errors.As(err, &name) && !sameCluster:
		return fault.Hint(err, "the server at this address is not the manager of this cluster; see iwx-cluster-setup status")
	case errors.As(err, &name):
		return fault.Hint(err, "the server at this address belongs to this cluster, but is not its manager")
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fault.Hint(err, "compare the clocks of both servers with date -u; if they agree, run on the manager: iwx-cluster-setup renew")
	}
	return err
}

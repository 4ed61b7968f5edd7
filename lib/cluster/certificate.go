package cluster

import (
	"context"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"time"

	"iwx/lib/cluster/pki"
)

// Certificate identifies a certificate of a node.
type Certificate struct {
	Serial  string // hexadecimal
	Expires time.Time
	Key     string // pki.PinOf, hexadecimal
}

func identify(cert *x509.Certificate) Certificate {
	return Certificate{Serial: cert.SerialNumber.Text(16), Expires: cert.NotAfter, Key: pki.PinOf(cert).String()}
}

// Authenticate fails unless cert is a valid certificate of the member with that id. Call it for every request,
// before the request is read: connections outlive certificates.
//
// The last certificate signed for the node is valid. The one before stays valid until the node uses the last
// one, since the answer with that may have been lost. A certificate that expires later than all known ones is
// valid too: the manager signed it after the backup from which it was restored.
func (m *Manager) Authenticate(ctx context.Context, id string, cert *x509.Certificate) error {
	n, err := m.view.Load().member(id)
	if err != nil {
		return err
	}
	shown := identify(cert)
	isLatest := shown.Serial == n.Certificate.Serial
	// Orders.Rekey names the key that the node has to replace, so any other key is the new one.
	rekeyed := n.Orders.Rekey != "" && n.Orders.Rekey != shown.Key
	if isLatest && n.FormerSerial == "" && !rekeyed || shown.Serial == n.FormerSerial {
		return nil // as for nearly every request
	}
	if !isLatest && !shown.Expires.After(n.LastExpiry) {
		return refuseReplaced(n.Name, shown.Serial)
	}
	// Verify the certificate before it is saved: later requests trust it.
	if signed, err := m.Signer.CheckNode(cert); err != nil || signed != id {
		return Refuse(RefusedCert, "", "the certificate does not belong to node %s: %v", n.Name, err)
	}
	if err := m.Store.UseCertificate(ctx, id, shown); err != nil {
		return err
	}
	if rekeyed {
		m.Log.Info("a node has switched to its new key; the old one is no longer valid", "node", n.Name)
	}
	return m.Refresh(ctx)
}

func refuseReplaced(node, serial string) error {
	return Refuse(RefusedReplaced, "rejoin the node (it keeps its position in the queue): on the manager, run iwx-node add "+node+" --rejoin, then run iwx-cluster-setup node here",
		"the certificate with serial %s is no longer valid: node %s has a newer one", serial, node)
}

// Renew signs a new certificate for a member, for the same key as in shown, its present one. Only a node that
// was ordered to replace its key can name another key. The answer to a request with a nonce is signed.
func (m *Manager) Renew(ctx context.Context, id string, shown *x509.Certificate, req *RenewRequest) (*RenewAnswer, error) {
	n, err := m.view.Load().member(id)
	if err == nil {
		err = m.checkProof(ctx, &n, shown, PathRenew, req.CSR, req.Proof)
	}
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode([]byte(req.CSR))
	if block == nil {
		return nil, Refuse(RefusedMalformed, "", "the certificate request is not in PEM format")
	}
	key, err := pki.ParseCSR(block.Bytes)
	if err != nil {
		return nil, Refuse(RefusedMalformed, "", "%v", err)
	}
	sameKey := key.(interface{ Equal(crypto.PublicKey) bool }).Equal(shown.PublicKey)
	if !sameKey && n.Orders.Rekey != pki.PinOf(shown).String() {
		err := Refuse(RefusedCert, "to change the key, run on the manager: iwx-node rekey "+n.Name, "the request does not match the key of node %s, and no key change was requested", n.Name)
		m.Refused(id, err)
		return nil, err
	}
	cert, err := m.Signer.SignNode(block.Bytes, id)
	if err != nil {
		return nil, err
	}
	issued, former := identify(cert), shown.SerialNumber.Text(16)
	saved, err := m.Store.SaveCertificate(ctx, id, issued, former)
	if err != nil {
		return nil, err
	}
	if !saved { // the node has given up this request, and uses the certificate of a later one
		return nil, refuseReplaced(n.Name, former)
	}
	m.Log.Info("signed a certificate", "node", n.Name, "serial", issued.Serial, "expires", issued.Expires, "new_key", !sameKey)
	if err := m.Refresh(ctx); err != nil {
		return nil, err
	}
	answer := &RenewAnswer{Certificate: certificatePEM(cert)}
	if req.Nonce == "" {
		return answer, nil
	}
	signed, err := m.sign(id, req.asked(), answer)
	return &RenewAnswer{Signed: signed}, err
}

func certificatePEM(cert *x509.Certificate) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}))
}

package local

import (
	"context"
	"crypto/x509"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/pki"
	"iwx/lib/sys/flock"
)

// ManagerClient returns a client with which this node sends requests to its manager. If creds is
// nil, it uses the stored certificate. It reads the addresses from the state, as the quorum IP may
// have moved since the server was opened. The caller must Close the client.
func (s *Server) ManagerClient(ctx context.Context, creds *pki.Credentials, now func() time.Time) (*api.Client, error) {
	keys := pki.Store{Dir: s.PKI}
	ca, err := keys.Root()
	if err != nil {
		return nil, err
	}
	if creds == nil {
		cert, err := keys.Certificate()
		if err != nil {
			return nil, err
		}
		creds = pki.NewCredentials(cert)
	}
	config, err := pki.ClientConfig(ca, creds, now)
	if err != nil {
		return nil, err
	}
	id, err := s.Store.Identity(ctx)
	if err != nil {
		return nil, err
	}
	client := api.NewClient(id.ManagerAddresses(), id.Address, config)
	client.Verifier = cluster.NewVerifier(id)
	return client, nil
}

// Renew gets and stores a new certificate for this server: the manager signs its own, a node asks
// the manager. If oldKey is this server's key, as a pki.Pin in hexadecimal, it is replaced too. The
// caller pokes the daemon. Renew waits for another process that renews: of two certificates that
// are requested at the same time, only one would be valid.
func (s *Server) Renew(ctx context.Context, now func() time.Time, oldKey string) (*x509.Certificate, error) {
	lock, err := flock.Dir(s.PKI, flock.Lock)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	keys := pki.Store{Dir: s.PKI}

	// The manager signs its own certificate.
	if s.IsManager() {
		ca, err := keys.CA()
		if err != nil {
			return nil, err
		}
		// Use a new key each time: an attacker who controlled iwx-api has the former one.
		key, err := keys.NewNextKey()
		if err != nil {
			return nil, err
		}
		cert, err := ca.SignManager(key.Public(), now())
		if err != nil {
			return nil, err
		}
		return cert, keys.SaveCertificate(cert)
	}

	// A node asks the manager.
	current, err := keys.Certificate()
	if err != nil {
		return nil, err
	}
	key := keys.EnsureKey
	if oldKey == pki.PinOf(current.Leaf).String() {
		key = keys.NewNextKey
	}
	signer, err := key()
	if err != nil {
		return nil, err
	}
	csr, err := pki.NewCSR(signer)
	if err != nil {
		return nil, err
	}
	client, err := s.ManagerClient(ctx, pki.NewCredentials(current), now)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	cert, err := client.Renew(ctx, csr)
	if err != nil {
		return nil, err
	}
	return cert, keys.SaveCertificate(cert)
}

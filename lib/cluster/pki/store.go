package pki

import (
	"cmp"
	"crypto"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// The files of a Store. Keys are PKCS #8, all files PEM (RFC 7468).
const (
	caCertFile     = "ca.crt"
	caKeyFile      = "ca.key" // manager only
	serverCertFile = "server.crt"
	serverKeyFile  = "server.key"
	nextKeyFile    = "server.next.key" // replaces server.key with the next certificate
	logKeyFile     = "log.key"         // manager only
	logPublicFile  = "log.pub"
)

// PEM block types.
const (
	certBlock   = "CERTIFICATE"
	keyBlock    = "PRIVATE KEY"
	publicBlock = "PUBLIC KEY"
)

// Store is a directory of keys and certificates, mode 0700 with files 0600.
//
// Every Ensure method returns the stored key or certificate, or makes and stores a new one, so that
// a setup can run again after it was killed. It fails if a file is damaged, and never overwrites
// that.
type Store struct{ Dir string }

// EnsureCA returns the CA. It stores the key before the certificate, so a key without one has
// signed nothing and is replaced. It fails for the CA of another cluster.
func (s Store) EnsureCA(clusterID string, now time.Time) (*CA, error) {
	ca, err := s.CA()
	if err == nil && ca.ClusterID() != clusterID {
		return nil, fault.New(fault.Failed, "%s: this is the CA of cluster %s, not %s", s.path(caCertFile), ca.ClusterID(), clusterID)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return ca, err
	}
	if _, err := os.Lstat(s.path(caCertFile)); err == nil {
		err := fault.New(fault.Failed, "%s: the CA certificate exists but its key %s is missing", s.path(caCertFile), caKeyFile)
		return nil, fault.Hint(err, "iwx-cluster-setup restore FILE")
	}
	if ca, err = NewCA(clusterID, now); err != nil {
		return nil, err
	}
	if err := s.saveKey(caKeyFile, ca.key); err != nil {
		return nil, err
	}
	return ca, s.SaveRoot(ca.Cert)
}

// CA loads the CA with its key.
func (s Store) CA() (*CA, error) {
	cert, err := s.Root()
	if err != nil {
		return nil, err
	}
	key, err := s.loadKey(caKeyFile)
	if err != nil {
		return nil, err
	}
	if err := s.checkPair(caCertFile, cert, caKeyFile, key); err != nil {
		return nil, err
	}
	return &CA{Cert: cert, key: key}, nil
}

// CAKeyFile returns the path of the CA's key. The file never changes, and is in every backup.
func (s Store) CAKeyFile() string { return s.path(caKeyFile) }

// RootFile returns the path of the CA's certificate.
func (s Store) RootFile() string { return s.path(caCertFile) }

// Root loads the CA's certificate.
func (s Store) Root() (*x509.Certificate, error) {
	cert, err := s.loadCert(caCertFile)
	if err != nil {
		return nil, err
	}
	if _, err := ClusterID(cert); err != nil {
		return nil, fault.New(fault.Failed, "%s: %w", s.path(caCertFile), err)
	}
	return cert, nil
}

// SaveRoot stores the CA's certificate.
func (s Store) SaveRoot(ca *x509.Certificate) error {
	return s.save(caCertFile, certBlock, ca.Raw)
}

// EnsureKey returns this server's own key. A renewal keeps it, and only replaces the certificate,
// by a rename.
func (s Store) EnsureKey() (crypto.Signer, error) { return s.ensureKey(serverKeyFile) }

// EnsureNextKey returns the key that replaces this server's own as soon as SaveCertificate
// has stored a certificate for it.
func (s Store) EnsureNextKey() (crypto.Signer, error) { return s.ensureKey(nextKeyFile) }

// NewNextKey is EnsureNextKey with a new key: an earlier one may be in a copy of the disk.
func (s Store) NewNextKey() (crypto.Signer, error) { return s.newKey(nextKeyFile) }

func (s Store) newKey(name string) (crypto.Signer, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	return key, s.saveKey(name, key)
}

// ensureKey returns the key in a file, and makes one if there is none.
func (s Store) ensureKey(name string) (crypto.Signer, error) {
	key, err := s.loadKey(name)
	if errors.Is(err, fs.ErrNotExist) {
		return s.newKey(name)
	}
	return key, err
}

// SaveCertificate stores this server's own certificate. It must be for the stored key, or for the
// next one, which then replaces the stored one.
func (s Store) SaveCertificate(cert *x509.Certificate) error {
	if next, err := s.loadKey(nextKeyFile); err == nil && isFor(cert, next) {
		if err := s.save(serverCertFile, certBlock, cert.Raw); err != nil {
			return err
		}
		return s.replaceKey(cert)
	}
	key, err := s.loadKey(serverKeyFile)
	if err != nil {
		return err
	}
	if err := s.checkPair(serverCertFile, cert, serverKeyFile, key); err != nil {
		return err
	}
	return s.save(serverCertFile, certBlock, cert.Raw)
}

// replaceKey renames the next key to this server's own key if cert, the stored certificate, is for the next
// key. Otherwise it does nothing.
func (s Store) replaceKey(cert *x509.Certificate) error {
	next, err := s.loadKey(nextKeyFile)
	if err == nil && isFor(cert, next) {
		if err = os.Rename(s.path(nextKeyFile), s.path(serverKeyFile)); err == nil {
			return atomicfile.SyncDir(s.Dir)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil // another process was faster
	}
	return err
}

// Certificate loads this server's own certificate and key, for Credentials.
func (s Store) Certificate() (*tls.Certificate, error) {
	cert, key, err := s.pair()
	if err == nil && !isFor(cert, key) {
		// SaveCertificate has stored the certificate, and not replaced the key yet.
		if err = s.replaceKey(cert); err == nil {
			cert, key, err = s.pair()
		}
	}
	if err != nil {
		return nil, err
	}
	if err := s.checkPair(serverCertFile, cert, serverKeyFile, key); err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: key, Leaf: cert}, nil
}

// Stat describes the file of this server's own certificate, which each renewal replaces.
func (s Store) Stat() (os.FileInfo, error) { return os.Stat(s.path(serverCertFile)) }

func (s Store) pair() (*x509.Certificate, crypto.Signer, error) {
	cert, err := s.loadCert(serverCertFile)
	if err != nil {
		return nil, nil, err
	}
	key, err := s.loadKey(serverKeyFile)
	return cert, key, err
}

// EnsureLogKey returns the key that signs the log.
func (s Store) EnsureLogKey() (ed25519.PrivateKey, error) {
	key, err := s.LogKey()
	if errors.Is(err, fs.ErrNotExist) {
		if key, err = NewLogKey(); err != nil {
			return nil, err
		}
		err = s.saveKey(logKeyFile, key)
	}
	if err != nil {
		return nil, err
	}
	return key, s.SaveLogPublic(LogPublic(key))
}

// LogKey loads the key that signs the log.
func (s Store) LogKey() (ed25519.PrivateKey, error) {
	return load[ed25519.PrivateKey](s, logKeyFile, keyBlock, x509.ParsePKCS8PrivateKey, "not an Ed25519 key")
}

// LogPublic loads the key that log signatures are verified with.
func (s Store) LogPublic() (ed25519.PublicKey, error) {
	return load[ed25519.PublicKey](s, logPublicFile, publicBlock, x509.ParsePKIXPublicKey, "not an Ed25519 key")
}

// SaveLogPublic stores the key that log signatures are verified with.
func (s Store) SaveLogPublic(pub ed25519.PublicKey) error {
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return err
	}
	return s.save(logPublicFile, publicBlock, der)
}

func (s Store) path(name string) string { return filepath.Join(s.Dir, name) }

func (s Store) loadKey(name string) (crypto.Signer, error) {
	return load[crypto.Signer](s, name, keyBlock, x509.ParsePKCS8PrivateKey, "not a signing key")
}

func (s Store) saveKey(name string, key crypto.Signer) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return s.save(name, keyBlock, der)
}

func (s Store) loadCert(name string) (*x509.Certificate, error) {
	return load[*x509.Certificate](s, name, certBlock, func(der []byte) (any, error) { return x509.ParseCertificate(der) }, "")
}

// load parses the first PEM block in a file, which has to be of the type block. wrong is the error if that is not a T.
func load[T any](s Store, name, block string, parse func(der []byte) (any, error), wrong string) (none T, err error) {
	data, err := os.ReadFile(s.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return none, fault.Hint(err, "iwx-cluster-setup status")
	}
	if err != nil {
		return none, err
	}
	decoded, _ := pem.Decode(data)
	if decoded == nil || decoded.Type != block {
		return none, s.unusable(name, errors.New("no PEM block "+block))
	}
	parsed, err := parse(decoded.Bytes)
	if value, is := parsed.(T); is && err == nil {
		return value, nil
	}
	return none, s.unusable(name, cmp.Or(err, errors.New(wrong)))
}

func (s Store) save(name, block string, der []byte) error {
	if err := atomicfile.MkdirAll(s.Dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(s.path(name), pem.EncodeToMemory(&pem.Block{Type: block, Bytes: der}), 0o600)
}

// checkPair fails unless cert is for key.
func (s Store) checkPair(certName string, cert *x509.Certificate, keyName string, key crypto.Signer) error {
	if isFor(cert, key) {
		return nil
	}
	return s.unusable(certName, errors.New("does not match the key in "+keyName))
}

func isFor(cert *x509.Certificate, key crypto.Signer) bool {
	pub, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && pub.Equal(cert.PublicKey)
}

// unusable returns the error for a damaged file, with a hint: a manager has its backups, and a node
// can join again.
func (s Store) unusable(name string, err error) error {
	err = fault.New(fault.Failed, "%s: %w", s.path(name), err)
	return fault.Hint(err, "if this is the manager, restore it: iwx-cluster-setup restore FILE; if it is a node, rejoin with a new token")
}

// HasCertificate reports whether this server has a certificate, whether or not that is valid.
func (s Store) HasCertificate() bool { return atomicfile.Exists(filepath.Join(s.Dir, serverCertFile)) }

package local

import (
	"context"
	"crypto/x509"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/wait"
)

// CertificateKeeper keeps the certificate that the daemon presents loaded and valid.
type CertificateKeeper struct {
	Server  *Server
	Log     *slog.Logger
	Creds   *pki.Credentials
	Changed wait.Signal // set when Creds has a new certificate

	keys    pki.Store
	file    atomic.Pointer[os.FileInfo] // of the certificate in use
	oldKey  atomic.Value                // string: the key that the manager wants replaced
	renewal wait.Signal                 // set when a renewal cannot wait
}

// NewCertificateKeeper loads the server's certificate.
func NewCertificateKeeper(s *Server, log *slog.Logger) (*CertificateKeeper, error) {
	keys := pki.Store{Dir: s.PKI}
	cert, err := keys.Certificate()
	if err != nil {
		return nil, err
	}
	return &CertificateKeeper{Server: s, Log: log, Creds: pki.NewCredentials(cert), Changed: wait.NewSignal(), keys: keys, renewal: wait.NewSignal()}, nil
}

// Reload loads this server's certificate if its file has changed. A node then sends a request with
// the new one at once, which makes the manager refuse the former one.
func (k *CertificateKeeper) Reload(ctx context.Context) error {
	info, statErr := k.keys.Stat()
	last := k.file.Load()
	if statErr == nil && last != nil && os.SameFile(*last, info) && info.ModTime().Equal((*last).ModTime()) {
		return nil // unchanged; the manager calls this at every change of its state
	}
	cert, err := k.keys.Certificate()
	if err != nil {
		return err
	}
	if statErr == nil {
		k.file.Store(&info)
	}
	former := k.Creds.Leaf()
	k.Creds.Set(cert)
	k.Changed.Set()
	if former == nil || former.Equal(cert.Leaf) || k.Server.IsManager() {
		return nil
	}
	client, err := k.Server.ManagerClient(ctx, k.Creds, k.Server.Now)
	if err != nil {
		return err
	}
	defer client.Close()
	_, _ = client.Hello(ctx) // if it fails, the next request does the same
	return nil
}

// Times of the renewal.
const (
	clockCheckEvery = time.Minute      // checks the time again, as somebody may set the clock
	renewAgain      = 10 * time.Minute // after a failure, on average
	renewRest       = 24 * time.Hour   // after a renewal, whatever this server's clock says
)

// Run renews this server's certificate at a random moment between 50 and 80 % of its life, so
// that nodes which joined together do not ask together. If the manager orders a new key, it does so
// at once.
func (k *CertificateKeeper) Run(ctx context.Context) error {
	var current *x509.Certificate
	var at time.Time
	for {
		now := k.Server.Now()
		if leaf := k.Creds.Leaf(); current == nil || !leaf.Equal(current) {
			at = renewAt(leaf, current != nil, now)
			current = leaf
		}
		pause := at.Sub(now)
		early := k.Server.IsManager() && now.Before(current.NotBefore) // signed while the clock was ahead: no node accepts it
		isDue := pause <= 0 || early || k.hasOldKey(current)
		err := daemon.QuietRound(ctx, k.Log, "cannot renew the certificate", func(ctx context.Context) error {
			if !isDue {
				return nil // This ends an earlier failure, once a tool has renewed it.
			}
			return k.renewNow(ctx)
		})
		if isDue {
			if ctx.Err() != nil {
				return nil
			}
			if err == nil {
				continue
			}
			k.Log.Warn("cannot renew the certificate", "expires", current.NotAfter, "error", err)
			pause = wait.Jitter(renewAgain)
		}
		if _, err := wait.For(ctx, k.renewal, min(pause, clockCheckEvery)); err != nil {
			return nil
		}
	}
}

// Once renews the certificate if half of its life is over, or if the manager has ordered a new key.
func (k *CertificateKeeper) Once(ctx context.Context) error {
	if leaf := k.Creds.Leaf(); k.hasOldKey(leaf) || k.Server.Now().After(pki.RenewAt(leaf, 0)) {
		return k.renewNow(ctx)
	}
	return nil
}

// Handle follows an order to replace the key. The order names that key, so it has no effect once there is another.
func (k *CertificateKeeper) Handle(orders cluster.Orders) {
	if k.oldKey.Store(orders.Rekey); k.hasOldKey(k.Creds.Leaf()) {
		k.renewal.Set()
	}
}

// renewAt returns when to renew a certificate. If it was just renewed, that is renewRest from now at the
// earliest: on a server whose clock is far ahead of the manager's, each new certificate would be due at once.
func renewAt(leaf *x509.Certificate, renewed bool, now time.Time) time.Time {
	at := pki.RenewAt(leaf, rand.Float64())
	if rested := now.Add(renewRest); renewed && at.Before(rested) {
		return rested
	}
	return at
}

// renewNow gets a new certificate, and begins to use it.
func (k *CertificateKeeper) renewNow(ctx context.Context) error {
	old, _ := k.oldKey.Load().(string)
	cert, err := k.Server.Renew(ctx, k.Server.Now, old)
	if err != nil {
		return err
	}
	k.Log.Info("the certificate has been renewed", "serial", cert.SerialNumber.Text(16), "expires", cert.NotAfter, "new_key", pki.PinOf(cert) != pki.PinOf(k.Creds.Leaf()))
	return k.Reload(ctx)
}

// hasOldKey reports whether the manager has ordered this server to replace the key of the certificate.
func (k *CertificateKeeper) hasOldKey(leaf *x509.Certificate) bool {
	return k.oldKey.Load() == pki.PinOf(leaf).String()
}

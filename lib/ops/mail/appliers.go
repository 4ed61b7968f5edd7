// Package mail is what mail adds to a server: the applier of its item in the profile, and its conditions. Packages
// ops/appliers and ops/status collect these. It is imported as mailops, because lib/mail has the types of mail.
package mail

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"slices"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailitem"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/daemon"
)

// Appliers returns the applier of the item that makes a server handle mail.
func Appliers(s *local.Server, now func() time.Time) []desired.Applier {
	return []desired.Applier{{Kind: mailitem.Kind, Applier: newApplier(s, now), Limit: desired.UnitsLimit}}
}

// newApplier returns the applier of mailitem.Kind.
func newApplier(s *local.Server, now func() time.Time) *mailserver.Applier {
	identity := func() (mailserver.Identity, error) { return identityOf(s) }
	handingOver := func(ctx context.Context) bool {
		successor, err := s.Store.Successor(ctx)
		return s.IsManager() && (err != nil || successor != nil)
	}
	return &mailserver.Applier{Root: s.Root, Identity: identity, HandingOver: handingOver, Directory: func(ctx context.Context) (*mail.Directory, error) {
		if s.IsManager() {
			return s.Store.Mail(ctx)
		}
		client, err := s.ManagerClient(ctx, nil, now)
		if err != nil {
			return nil, err
		}
		defer client.Close()
		return client.Mail(ctx)
	}}
}

// identityOf returns what a server's mail services use of its keys.
func identityOf(s *local.Server) (id mailserver.Identity, err error) {
	keys := pki.Store{Dir: s.PKI}
	encode := func(kind string, der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}) }
	if s.IsManager() {
		ca, err := keys.Root()
		if err != nil {
			return id, err
		}
		secret, err := keys.LogKey()
		return mailserver.Identity{Certificate: encode("CERTIFICATE", ca.Raw), Issuer: ca.Subject.CommonName, Secret: secret}, err
	}
	own, err := keys.Certificate()
	if err != nil {
		return id, err
	}
	key, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	return mailserver.Identity{Certificate: append(encode("PRIVATE KEY", key), encode("CERTIFICATE", own.Certificate[0])...)}, err
}

// Serve makes the manager's mail server use the present directory, and wakes the daemon for the nodes.
func Serve(ctx context.Context, s *local.Server, now func() time.Time) error {
	return serve(ctx, s, now, func(converge.Item) bool { return false })
}

// ServeIfChanged is Serve, but leaves the mail server alone if it has the present directory already.
func ServeIfChanged(ctx context.Context, s *local.Server) error {
	return serve(ctx, s, s.Now, func(item converge.Item) bool { return mailserver.IsApplied(s.Root, item) })
}

func serve(ctx context.Context, s *local.Server, now func() time.Time, skip func(converge.Item) bool) error {
	defer s.Poke()
	lock, err := daemon.WaitLock(ctx, s.ProfileLock, desired.LockWait, "applying this server's profile")
	if err != nil {
		return err
	}
	defer lock.Close()
	c, err := desired.Load(ctx, s)
	if err != nil {
		return err
	}
	items, err := c.ManagerMail()
	if err != nil {
		return err
	}
	for _, item := range slices.DeleteFunc(items, skip) {
		if err := s.Store.Profile().Begin(ctx, item); err != nil {
			return err
		}
		if err := newApplier(s, now).Apply(ctx, item); err != nil {
			return err
		}
	}
	return nil
}

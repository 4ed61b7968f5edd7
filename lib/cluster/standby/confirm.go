package standby

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// A manager that has booted asks its standby whether it is still a node. The standby's daemon listens where it would serve
// the API after a takeover, at its own address, so no further port has to be open. A TLS handshake with its node's
// certificate is the whole answer: a server that has taken over no longer has that certificate.

// confirmProtocol tells that question from other connections (RFC 7301).
const confirmProtocol = "iwx-standby"

// confirmLimit is the time limit for the handshake.
const confirmLimit = 2 * time.Second

// ServeConfirmations answers on l until ctx ends. It stays silent while isTakingOver returns true.
func ServeConfirmations(ctx context.Context, l net.Listener, creds *pki.Credentials, isTakingOver func() bool) {
	config := pki.ServerConfig(creds, nil)
	config.NextProtos, config.ClientAuth = []string{confirmProtocol}, tls.NoClientCert
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if !slices.Contains(hello.SupportedProtos, confirmProtocol) || isTakingOver() {
			return nil, errors.New("nothing to confirm")
		}
		return nil, nil
	}
	const maxHandshakes = 64
	busy := make(chan struct{}, maxHandshakes)
	for conn := range sockets.Accepted(ctx, l) {
		select {
		case busy <- struct{}{}:
			go func() {
				_ = panics.Catch(func() error { return shakeHands(ctx, tls.Server(conn, config)) }) // The manager asks again.
				<-busy
			}()
		default:
			conn.Close()
		}
	}
}

func shakeHands(ctx context.Context, conn *tls.Conn) error {
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, confirmLimit)
	defer cancel()
	return conn.HandshakeContext(ctx)
}

// Confirm fails unless the standby at an address shows that it is still the node with an ID.
func Confirm(ctx context.Context, at netip.AddrPort, nodeID string, ca *x509.Certificate, now time.Time) error {
	dialer := net.Dialer{Timeout: confirmLimit}
	conn, err := dialer.DialContext(ctx, "tcp", at.String())
	if err != nil {
		return err
	}
	return shakeHands(ctx, tls.Client(conn, &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{confirmProtocol},
		InsecureSkipVerify: true, // A node's certificate is a client's, so VerifyConnection checks it as one.
		VerifyConnection: func(state tls.ConnectionState) error {
			id, err := pki.VerifyClient(ca, state.PeerCertificates, now)
			if err == nil && id != nodeID {
				return fmt.Errorf("another node answers at %s", at)
			}
			return err
		},
	}))
}

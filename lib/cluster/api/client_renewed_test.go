package api_test

import (
	"crypto"
	"errors"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/testenv"
)

// TestRenewedCertificate renews a certificate while a poll with the former one is open. A client
// with the new certificate gets the answer, and a client with only the former one does not.
func TestRenewedCertificate(t *testing.T) {
	t.Parallel()
	l := serve(t)
	for _, name := range []string{"node", "thief"} {
		m := l.join(name)
		creds := pki.NewCredentials(m.cert)
		client := l.client(m.local, creds)
		at := cluster.WirePosition(l.Head())
		polled := make(chan error, 1)
		go func() {
			answer, err := client.Poll(t.Context(), &cluster.PollRequest{Instance: m.instance, Protocol: cluster.Protocol, Position: at, Wait: time.Minute.Milliseconds()})
			if err == nil && len(answer.Page) == 0 {
				err = errors.New("there is no page")
			}
			polled <- err
		}()
		testenv.Until(t, "the poll is held open", func() bool {
			n, err := l.member(name)
			return err == nil && !n.LastSeen.IsZero()
		})

		key := m.cert.PrivateKey.(crypto.Signer)
		csr, err := pki.NewCSR(key)
		must(t, err)
		cert, err := m.Renew(t.Context(), csr)
		must(t, err)
		renewed := pki.NewCredentials(pair(cert, key))
		if name == "node" {
			creds.Set(pair(cert, key))
		}
		_, err = l.client(m.local, renewed).Hello(t.Context())
		must(t, err)
		_, err = l.store.Append(t.Context(), state.Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: []byte("{}")})
		must(t, err)
		must(t, l.Refresh(t.Context()))
		select {
		case err = <-polled:
		case <-time.After(testenv.Wait()):
			t.Fatal("the poll is still open")
		}
		if name == "node" {
			must(t, err)
			continue
		}
		refused(t, err, cluster.RefusedReplaced, "the certificate with serial "+m.cert.Leaf.SerialNumber.Text(16)+" is no longer valid: node thief has a newer one")
		// An earlier version of iwx reads its new certificate when it connects anew.
		res, err := raw(t, m.cert).Get(l.url(cluster.PathHello))
		must(t, err)
		if res.Body.Close(); !res.Close {
			t.Error("a connection with the former certificate stays open")
		}
	}
}

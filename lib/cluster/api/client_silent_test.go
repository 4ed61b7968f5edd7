package api

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/sys/fault"
)

// TestSilentManager: the client notices in time that a manager does not answer, and its error says
// at which step.
func TestSilentManager(t *testing.T) {
	poll := func(ctx context.Context, c *Client) error {
		_, err := c.Poll(ctx, &cluster.PollRequest{Wait: 60_000})
		return err
	}
	report := func(ctx context.Context, c *Client) error { return c.Report(ctx, &cluster.Report{}) }
	for _, tt := range []struct {
		name  string
		peer  func(t *testing.T, w *wire, creds *pki.Credentials)
		call  func(context.Context, *Client) error
		after time.Duration
		want  string
	}{
		{"no handshake", func(_ *testing.T, w *wire, _ *pki.Credentials) { hold(<-w.conns, w) }, report, 5 * time.Second, "timed out waiting for a response"},
		{"no answer", mute(""), report, 20 * time.Second, "timed out waiting for a response"},
		{"no answer to a poll", mute(""), poll, 75 * time.Second, "timed out waiting for a response"},
		{"half an answer", mute("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{"), poll, 30 * time.Second, "timed out waiting for a response"},
		{"closed", hangUp(""), report, 0, "it closed the connection"},
		{"closed in mid-answer", hangUp("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{"), poll, 0, "it closed the connection"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWire()
				defer w.Close()
				ca, creds := authority(t)
				go tt.peer(t, w, creds)
				c := wired(t, w, ca.Cert, &pki.Credentials{})
				defer c.Close()
				begun := time.Now()
				err := tt.call(t.Context(), c)
				if took := time.Since(begun); took != tt.after {
					t.Errorf("given up after %s, want %s", took, tt.after)
				}
				if want := "cannot reach the manager at 192.0.2.1:2480: " + tt.want; err == nil || err.Error() != want {
					t.Errorf("got %v, want %s", err, want)
				}
				if fault.CodeOf(err) != fault.Busy || fault.HintOf(err) != "check the daemon on the manager: systemctl status iwx-queued; check the network from here: ping 192.0.2.1" {
					t.Errorf("exit code %d, hint %s", fault.CodeOf(err), fault.HintOf(err))
				}
			})
		})
	}
}

// hold keeps the connection open and reads what comes.
func hold(conn net.Conn, w *wire) {
	go io.Copy(io.Discard, conn)
	<-w.closed
	conn.Close()
}

// mute returns a manager that accepts a request, sends this text, and nothing more.
func mute(say string) func(*testing.T, *wire, *pki.Credentials) {
	return func(t *testing.T, w *wire, creds *pki.Credentials) {
		conn := tls.Server(<-w.conns, pki.ServerConfig(creds, time.Now))
		if _, err := http.ReadRequest(bufio.NewReader(conn)); err != nil {
			t.Error(err)
		}
		if _, err := io.WriteString(conn, say); err != nil {
			t.Error(err)
		}
		hold(conn, w)
	}
}

// hangUp returns a manager that accepts a request, sends this text, and closes the connection.
func hangUp(say string) func(*testing.T, *wire, *pki.Credentials) {
	return func(t *testing.T, w *wire, creds *pki.Credentials) {
		conn := tls.Server(<-w.conns, pki.ServerConfig(creds, time.Now))
		defer conn.Close()
		if _, err := http.ReadRequest(bufio.NewReader(conn)); err != nil {
			t.Error(err)
		}
		if _, err := io.WriteString(conn, say); err != nil {
			t.Error(err)
		}
	}
}

// wired returns a client whose connections go to the wire.
func wired(t *testing.T, w *wire, ca *x509.Certificate, creds *pki.Credentials) *Client {
	t.Helper()
	config, err := pki.ClientConfig(ca, creds, time.Now)
	must(t, err)
	c := NewClient([]netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:2480")}, netip.Addr{}, config)
	c.addresses.connect = w.dial
	return c
}

// TestCancelled: the error of a cancelled call says only that.
func TestCancelled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWire()
		defer w.Close()
		ca, creds := authority(t)
		go mute("")(t, w, creds)
		c := wired(t, w, ca.Cert, &pki.Credentials{})
		defer c.Close()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		begun := time.Now()
		_, err := c.Hello(ctx)
		if !errors.Is(err, context.Canceled) || fault.HintOf(err) != "" || time.Since(begun) != time.Second {
			t.Errorf("after %s: %v, hint %s", time.Since(begun), err, fault.HintOf(err))
		}
	})
}

package renewal

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"math/big"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/certorder"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// TestNothingIsIssuedAfterARestore: no certificate is requested while nothing can be queued, since
// it could not be stored.
func TestNothingIsIssuedAfterARestore(t *testing.T) {
	ctx, now := t.Context(), time.Now()
	store, err := state.Create(ctx, filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	token := &cluster.Token{ID: "token", Name: "web1", Hash: []byte{1}, From: cluster.FromNow, CreatedAt: now, ExpiresAt: now.Add(time.Hour)}
	err = errors.Join(
		store.SetIdentity(ctx, &cluster.Identity{Role: cluster.RoleManager}),
		store.AddToken(ctx, token),
		store.Admit(ctx, token.ID, func(*cluster.Token, []cluster.Node, uint64) (*cluster.Admitted, error) {
			return &cluster.Admitted{Node: cluster.Node{ID: "a", Name: "web1", Membership: cluster.Member, MachineID: "a", Start: 1, JoinedAt: now}}, nil
		}))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := store.RaiseEpoch(ctx, 0, "restored", 15); err != nil {
		t.Fatal(err)
	}
	if err := Renew(ctx, &local.Server{Caller: local.Caller{Now: time.Now}, Store: store}, []string{"a.example"}, Now); fault.CodeOf(err) != fault.Busy {
		t.Errorf("got %v", err)
	}
}

// TestMissingShareIsReportedOnce: a renewal and a deletion that wait for the share report it once.
func TestMissingShareIsReportedOnce(t *testing.T) {
	ctx := t.Context()
	store, err := state.Create(ctx, filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	due := site.Site{Domain: "due.example", Account: site.Account{User: "due", UID: 20000}, Challenges: "/srv/iwx/.acme-challenges"}
	deleted := site.Site{Domain: "deleted.example", Account: site.Account{User: "deleted", UID: 20001}}
	_, err = store.ChangeSites(ctx, &state.SiteChange{Specs: []site.Spec{{Site: due}, {Site: deleted, Deleted: true}}})
	if err := errors.Join(err, store.SetIdentity(ctx, &cluster.Identity{Role: cluster.RoleManager})); err != nil {
		t.Fatal(err)
	}
	server := &local.Server{Caller: local.Caller{Now: time.Now}, Paths: host.Paths{Root: t.TempDir()}, Config: conf.Default(), Store: store}
	err = Due(ctx, server)
	if err == nil || err.Error() != "share /srv/iwx does not exist" {
		t.Errorf("got %v", err)
	}
}

// TestRenewed: a renewal changes only the certificate, and a site that runs PHP keeps its pool.
func TestRenewed(t *testing.T) {
	spec := site.Spec{Site: site.Site{Domain: "a.example", Settings: site.Settings{PHP: "8.2"}, Certificate: "old"}, VHost: "SSLCertificateFile old.pem", Pool: "[a.example]"}
	got, replaced := renewed(spec, "new")
	spec.Certificate, spec.VHost = "new", "SSLCertificateFile new.pem"
	if !replaced || !reflect.DeepEqual(got, spec) {
		t.Errorf("%v, %+v", replaced, got)
	}
	spec.VHost = "Redirect / https://example.org/"
	if _, replaced := renewed(spec, "newer"); replaced {
		t.Error("a virtual host without the certificate is not rendered again")
	}
	spec.VHost, spec.Pool = got.VHost, ""
	if _, replaced := renewed(spec, "newer"); replaced {
		t.Error("a site that has lost its pool does not get it back")
	}
}

// TestInvalidCertificateIsRefused: a certificate that web servers or browsers would refuse does not
// replace the present one.
func TestInvalidCertificateIsRefused(t *testing.T) {
	now := time.Now()
	certify := func(key []byte, name string, from, until time.Time) []byte {
		private, err := x509.ParsePKCS8PrivateKey(key)
		if err != nil {
			t.Fatal(err)
		}
		draft := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{name}, NotBefore: from, NotAfter: until}
		der, err := x509.CreateCertificate(rand.Reader, draft, draft, private.(crypto.Signer).Public(), private)
		if err != nil {
			t.Fatal(err)
		}
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	own, err := newKey()
	if err != nil {
		t.Fatal(err)
	}
	other, err := newKey()
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		what string
		text []byte
		want string // in the error, "" for none
	}{
		{"a good one", certify(own, "a.example", now.Add(-2*time.Hour), now.Add(time.Hour)), ""},
		{"for another name", certify(own, "b.example", now.Add(-2*time.Hour), now.Add(time.Hour)), "the certificate is not valid for a.example"},
		{"for another key", certify(other, "a.example", now.Add(-2*time.Hour), now.Add(time.Hour)), "the key does not match the certificate"},
		{"expired", certify(own, "a.example", now.Add(-2*time.Hour), now.Add(-time.Hour)), "the certificate expired"},
		{"the clock here is a few seconds slow", certify(own, "a.example", now.Add(5*time.Second), now.Add(time.Hour)), ""},
		{"the clock here is slow", certify(own, "a.example", now.Add(time.Hour), now.Add(2*time.Hour)), "but the time here is " + now.UTC().Format(time.DateTime)},
		{"no certificate", []byte("<html>"), "an unusable certificate"},
	} {
		had := &site.Pair{Digest: "before"}
		one := &certificate{ACMECertificate: state.ACMECertificate{Digest: "before"}, pair: had}
		a := &attempt{certificate: one, now: func() time.Time { return now }}
		err := a.accept(&issued{&certorder.Result{Certificate: tt.text}, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: own})}, []string{"a.example"})
		switch {
		case tt.want == "" && (err != nil || one.Digest == "before" || one.pair == had):
			t.Errorf("%s: %v", tt.what, err)
		case tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want) || one.Digest != "before" || one.pair != had):
			t.Errorf("%s: %v", tt.what, err)
		}
	}
}

// TestAgentPanicIsLogged: the panic of an iwx-acme is in the output of iwx-site, and so in the
// journal.
func TestAgentPanicIsLogged(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"iwx-attempt": "", "iwx-acme": "#!/bin/sh\nread order\necho panic: it broke >&2\n"} {
		file := filepath.Join(filepath.Dir(self), name)
		if err := os.WriteFile(file, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
		defer os.Remove(file)
	}
	server := &local.Server{Paths: host.Paths{Root: t.TempDir()}}
	var stderr bytes.Buffer
	agent, err := startAgent(t.Context(), server, &stderr)
	if err != nil {
		t.Fatal(err)
	}
	_, err = (&certorder.Order{}).Place(t.Context(), agent, nil)
	if err == nil || !strings.Contains(err.Error(), "iwx-acme exited") {
		t.Errorf("got %v", err)
	}
	if err := agent.Close(); err != nil || stderr.String() != "panic: it broke\n" {
		t.Errorf("stderr is %q, %v", &stderr, err)
	}
}

// TestPort80IsClosed: if port 80 cannot be reached, the authority is not asked, and the error names
// the port.
func TestPort80IsClosed(t *testing.T) {
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	at := netip.MustParseAddr("127.255.255.253")
	r := &renewal{Server: &local.Server{Store: store, Identity: &cluster.Identity{Name: "mgr", Address: at}}}
	ctx, cancel := context.WithCancel(t.Context())
	asked := probeChallenge(&certorder.Challenge{Domain: "a.example", Token: "token", Text: "text"})
	err = r.awaitServers(ctx, "web server", nil, func(ctx context.Context, at netip.Addr) (string, error) {
		defer cancel() // after the first look
		return asked(ctx, at)
	})
	if err == nil || !strings.Contains(err.Error(), "no web server is responding: ") || !strings.Contains(err.Error(), at.String()+":80: connect") {
		t.Errorf("got %v", err)
	}
}

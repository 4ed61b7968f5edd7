package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	legoacme "github.com/go-acme/lego/v5/acme"
	"github.com/go-acme/lego/v5/certificate"

	"iwx/lib/site/certorder"
)

// refusing runs an authority that answers new orders with a status, a problem and a Retry-After. It refuses all
// external account bindings.
func refusing(t *testing.T, status int, problem, retry string) string {
	t.Helper()
	mux := http.NewServeMux()
	server := httptest.NewTLSServer(mux)
	t.Cleanup(server.Close)
	mux.HandleFunc("/directory", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"newNonce": "%[1]s/nonce", "newAccount": "%[1]s/account", "newOrder": "%[1]s/order"}`, server.URL)
	})
	nonce := func(w http.ResponseWriter) { w.Header().Set("Replay-Nonce", rand.Text()) }
	mux.HandleFunc("/nonce", func(w http.ResponseWriter, _ *http.Request) { nonce(w) })
	mux.HandleFunc("/account", func(w http.ResponseWriter, r *http.Request) {
		nonce(w)
		var signed struct{ Payload string }
		_ = json.NewDecoder(r.Body).Decode(&signed)
		if payload, _ := base64.RawURLEncoding.DecodeString(signed.Payload); strings.Contains(string(payload), "externalAccountBinding") {
			http.Error(w, `{"type": "urn:ietf:params:acme:error:unauthorized", "detail": "unknown key ID"}`, http.StatusForbidden)
			return
		}
		w.Header().Set("Location", server.URL+"/account/1")
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, `{"status": "valid"}`)
	})
	var orders atomic.Int32
	mux.HandleFunc("/order", func(w http.ResponseWriter, _ *http.Request) {
		if orders.Add(1) == 2 {
			t.Errorf("the order was repeated after status %d", status)
		}
		nonce(w)
		w.Header().Set("Content-Type", "application/problem+json")
		if retry != "" {
			w.Header().Set("Retry-After", retry)
		}
		w.WriteHeader(status)
		fmt.Fprint(w, problem)
	})
	file := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("LEGO_CA_CERTIFICATES", file)
	return server.URL + "/directory"
}

func orderFor(t *testing.T, directory string) *certorder.Order {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	text, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{"a.example"}}, key)
	if err != nil {
		t.Fatal(err)
	}
	return &certorder.Order{Directory: directory, Key: text, Request: request}
}

// TestRefusals checks that a refused order ends at once, so that it delays no other, even if the authority says to wait.
func TestRefusals(t *testing.T) {
	now := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		status         int
		problem, retry string
		want           certorder.Result
	}{
		{
			429, `{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many new orders"}`, "7200",
			certorder.Result{Error: "the certificate authority refused: too many new orders", Retry: now.Add(2 * time.Hour)},
		},
		{
			429, `slow down`, now.Add(time.Hour).Format(http.TimeFormat),
			certorder.Result{Error: "the certificate authority refused: slow down", Retry: now.Add(time.Hour)},
		},
		{
			503, `{"detail": "maintenance"}`, "3600",
			certorder.Result{Error: "the certificate authority refused: maintenance", Down: true, Retry: now.Add(time.Hour)},
		},
		{
			429, `{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many for \"a.example\", see https://ca.example/limits"}`, "",
			certorder.Result{Error: `the certificate authority refused: too many for "a.example", see https://ca.example/limits`, About: []string{"a.example"}},
		},
		{
			400, `{"type": "urn:ietf:params:acme:error:rejectedIdentifier", "detail": "not for \"a.example\": policy"}`, "",
			certorder.Result{Failed: map[string]certorder.Problem{"a.example": {Error: `the certificate authority refused: not for "a.example": policy`, Refused: true}}},
		},
		{
			403, `{"type": "urn:ietf:params:acme:error:caa", "detail": "CAA record for a.example prevents issuance"}`, "",
			certorder.Result{Failed: map[string]certorder.Problem{"a.example": {
				Error: "the certificate authority refused: CAA record for a.example prevents issuance", Refused: true,
				Hint: "allow the authority in the CAA records of the name or a domain above it; to see them: dig CAA a.example",
			}}},
		},
		{
			503, `{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "Service busy; retry later."}`, "",
			certorder.Result{Error: "the certificate authority refused: Service busy; retry later.", Down: true},
		},
		{
			400, `{"type": "urn:ietf:params:acme:error:rejectedIdentifier", "detail": "no", "subproblems": [{"detail": "policy", "identifier": {"type": "dns", "value": "a.example"}}]}`, "",
			certorder.Result{Failed: map[string]certorder.Problem{"a.example": {Error: "the certificate authority refused: policy", Refused: true}}},
		},
	} {
		order := orderFor(t, refusing(t, tt.status, tt.problem, tt.retry))
		talk, order, err := certorder.Converse(encoded(t, order), io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		got := (&Agent{Now: func() time.Time { return now }}).Serve(ctx, talk, order)
		cancel()
		if !strings.HasSuffix(got.Account, "/account/1") {
			t.Errorf("%d: the account is lost: %q", tt.status, got.Account)
		}
		got.Account = ""
		if fmt.Sprint(*got) != fmt.Sprint(tt.want) {
			t.Errorf("%d:\ngot  %+v\nwant %+v", tt.status, *got, tt.want)
		}
	}
}

func TestRefusedAccountBinding(t *testing.T) {
	order := orderFor(t, refusing(t, 400, `{"detail": "the order has no account"}`, ""))
	order.KeyID, order.HMAC = "wrong", base64.RawURLEncoding.EncodeToString(make([]byte, 32))
	got := (&Agent{Now: time.Now}).Serve(t.Context(), nil, order)
	if got.Error != "the certificate authority refused: unknown key ID" || got.Account != "" || got.Down {
		t.Errorf("got %+v", *got)
	}
}

// TestPollPause checks that the pause for a pending order is limited, while that for renewal information is not.
func TestPollPause(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Retry-After", "86400") }))
	defer server.Close()
	for method, want := range map[string]string{http.MethodPost: "10", http.MethodGet: "86400"} {
		request, _ := http.NewRequest(method, server.URL, nil)
		response, err := impatientTransport{server.Client().Transport, time.Now}.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if got := response.Header.Get("Retry-After"); got != want {
			t.Errorf("%s: Retry-After is %q, want %q", method, got, want)
		}
	}
}

func TestAuthorityIsDown(t *testing.T) {
	order := orderFor(t, "https://127.0.0.1:1/directory")
	got := (&Agent{Now: time.Now}).Serve(t.Context(), nil, order)
	if !strings.HasPrefix(got.Error, "the certificate authority is not responding: ") || !strings.Contains(got.Error, "connection refused") || !got.Down {
		t.Errorf("got %+v", *got)
	}
}

// TestRenewAt: a certificate is renewed at a random time in the window that the authority suggests.
// The time is always the same for one certificate, and before it expires, whatever the authority
// suggests.
func TestRenewAt(t *testing.T) {
	const day = 24 * time.Hour
	issued := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	info := func(start, end, retry time.Duration) *certificate.RenewalInfo {
		return &certificate.RenewalInfo{ExtendedRenewalInfo: &legoacme.ExtendedRenewalInfo{
			RenewalInfo: legoacme.RenewalInfo{SuggestedWindow: legoacme.Window{Start: issued.Add(start), End: issued.Add(end)}}, RetryAfter: retry,
		}}
	}
	for _, tt := range []struct {
		what        string
		info        *certificate.RenewalInfo
		now         time.Duration // since the certificate was issued
		least, most time.Duration // of the result, likewise
	}{
		{"no information", nil, 0, askEvery, askEvery},
		{"no information, and it is time soon", nil, 60*day - time.Hour, 60 * day, 60 * day},
		{"the window is far off", info(60*day, 62*day, 0), day, day + askEvery, day + askEvery},
		{"the authority wants to be asked every day", info(60*day, 62*day, 40*day), day, 2 * day, 2 * day},
		{"the authority wants to be asked every second", info(60*day, 62*day, time.Second), day, day + time.Minute, day + time.Minute},
		{"in the window", info(day, day+time.Hour, 0), day, day, day + time.Hour},
		{"the certificate is revoked", info(-2*day, -day, 0), day, -2 * day, -day},
		{"the window is in the next century", info(40000*day, 40001*day, 0), 81 * day, 81 * day, 81 * day},
	} {
		times := map[time.Time]bool{}
		for serial := range byte(20) {
			c := &x509.Certificate{Raw: []byte{serial}, NotBefore: issued, NotAfter: issued.Add(90 * day)}
			at := renewAt(c, tt.info, issued.Add(tt.now))
			if at.Before(issued.Add(tt.least)) || at.After(issued.Add(tt.most)) || !at.Equal(renewAt(c, tt.info, issued.Add(tt.now))) {
				t.Errorf("%s: %v", tt.what, at)
			}
			times[at] = true
		}
		if tt.least < tt.most && len(times) < 15 {
			t.Errorf("%s: 20 certificates are renewed at %d times", tt.what, len(times))
		}
	}
}

func encoded(t *testing.T, order *certorder.Order) io.Reader {
	t.Helper()
	text, err := json.Marshal(order)
	if err != nil {
		t.Fatal(err)
	}
	return strings.NewReader(string(text))
}

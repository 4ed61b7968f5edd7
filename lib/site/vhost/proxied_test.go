package vhost

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/site"
)

// TestAllBut: every address is in exactly one of the networks, except for those of the list.
func TestAllBut(t *testing.T) {
	for _, list := range [][]netip.Prefix{nil, prefixes("192.0.2.10/32"), prefixes("192.0.2.10/32", "192.0.2.9/32", "198.51.100.0/24"), prefixes("0.0.0.0/0", "2001:db8::1/128")} {
		rest := allBut(list)
		for _, text := range []string{"192.0.2.10", "192.0.2.9", "192.0.2.8", "192.0.2.11", "198.51.100.7", "0.0.0.0", "255.255.255.255", "::1", "2001:db8::1", "2001:db8::2"} {
			addr, want := netip.MustParseAddr(text), 1
			for _, p := range list {
				if p.Contains(addr) {
					want = 0
				}
			}
			n := 0
			for _, p := range rest {
				if p.Contains(addr) {
					n++
				}
			}
			if n != want {
				t.Errorf("%v: %s is in %d of the others, want %d", list, text, n, want)
			}
		}
	}
}

// TestProxied: on real servers, sites of iwx are at the separate port, and one made by hand is
// reported. The server's own test passes in both cases.
func TestProxied(t *testing.T) {
	at, from := netip.MustParseAddrPort("127.0.0.2:10443"), prefixes("192.0.2.10/32", "2001:db8::10/128")
	for name, s := range installed(t) {
		t.Run(name, func(t *testing.T) {
			if c, err := s.PlanProxied(t.Context(), at, from); c.Text != s.Unproxied().Text || err != nil {
				t.Fatalf("without sites: %v, %v", c, err)
			}
			one := secure(t, s)
			c := s.Proxied(at, from)
			if err := s.Put(t.Context(), []Change{c, {Domain: one.Domain, Text: render(t, s, one)}}); err != nil {
				t.Fatal(err)
			}
			if planned, err := s.PlanProxied(t.Context(), at, from); planned.Text != c.Text || err != nil {
				t.Fatalf("a site of iwx: %v, %v", planned, err)
			}
			ahead := time.Now().Add(2 * time.Hour) // as the clock was then
			if err := os.Chtimes(s.File(one.Domain), ahead, ahead); err != nil {
				t.Fatal(err)
			}
			if err := s.RecordCovered(); err != nil || s.ChangedSinceCovered() {
				t.Errorf("looked at, and it does not know: %v", err)
			}
			hand := "<VirtualHost *:443>\nServerName shop.example\nSSLEngine on\nSSLCertificateFile CERT\n</VirtualHost>\n"
			if s.Syntax == "nginx" {
				hand = "server { # one {\n listen 443 ssl; server_name \"shop.example\"; ssl_certificate CERT; ssl_certificate_key CERT; location / { return 200 'a;b}'; } }\n"
			}
			by := filepath.Join(s.belowRoot(s.sites), "hand.conf")
			write(t, by, strings.ReplaceAll(hand, "CERT", filepath.Join(s.Root, "cert.pem")))
			if _, err := s.PlanProxied(t.Context(), at, from); err == nil || !strings.Contains(err.Error(), "shop.example") || !strings.Contains(err.Error(), "listens on port 443 but not on port 10443") {
				t.Errorf("one by hand: %v", err)
			}
			if !s.ChangedSinceCovered() {
				t.Error("a virtual host was added, and no check is due")
			}
			gone := s.Proxied(netip.AddrPort{}, nil)
			if err := s.Put(t.Context(), []Change{gone}); err != nil || s.Difference(gone.Domain, "") != "" {
				t.Errorf("%v", err)
			}
		})
	}
}

// secure returns a site with a certificate, whose file is on the server.
func secure(t *testing.T, s *Server) *site.Site {
	t.Helper()
	one := example()
	one.Certificate = "test"
	for _, path := range []string{filepath.Join(s.Root, "cert.pem"), filepath.Join(s.Root, "var/lib/iwx/certificates/test.pem")} {
		write(t, path, "")
		if out, err := exec.Command("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
			"-subj", "/CN=example.org", "-keyout", path+".key", "-out", path+".crt").CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		if out, err := exec.Command("sh", "-c", fmt.Sprintf("cat %[1]s.crt %[1]s.key >%[1]s", path)).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	return one
}

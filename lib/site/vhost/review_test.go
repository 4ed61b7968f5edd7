package vhost

import (
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"iwx/lib/site"
)

// TestReviewAcceptsOwnFiles: on real servers, nothing that iwx writes causes a warning, wherever visitors arrive.
func TestReviewAcceptsOwnFiles(t *testing.T) {
	own := netip.MustParseAddr("10.0.0.11")
	var arrivals []netip.AddrPort
	for _, at := range []string{"10.0.0.11:80", "10.0.0.11:443", "192.0.2.100:443", "[fd69:7778:7265::2]:80"} {
		arrivals = append(arrivals, netip.MustParseAddrPort(at))
	}
	for name, s := range installed(t) {
		t.Run(name, func(t *testing.T) {
			if err := s.MakeDefaultCertificate(); err != nil {
				t.Fatal(err)
			}
			one := secure(t, s)
			changes := []Change{{Domain: one.Domain, Text: render(t, s, one)}, s.DefaultHost(prefixes("10.0.0.1/32"), true)}
			if err := s.Put(t.Context(), changes); err != nil {
				t.Fatal(err)
			}
			if review := s.Review(t.Context(), own, arrivals); review.Rejected || len(review.Faults) > 0 {
				t.Errorf("%+v", review)
			}
		})
	}
}

// TestReviewNamesBoundBlocks: a virtual host is named if visitors arrive at an address that it lacks.
func TestReviewNamesBoundBlocks(t *testing.T) {
	tests := []struct{ syntax, shop, other, arrival, want string }{
		{"nginx", "203.0.113.11:80", "80", "10.0.0.11:80", `arrive at 10.0.0.11:80.* add a listen directive for 0.0.0.0:80`},
		{"apache", "203.0.113.11:80", "*:80", "10.0.0.11:80", `arrive at 10.0.0.11:80.* write <VirtualHost \*:80>`},
		{"nginx", "10.0.0.11:80", "80", "192.0.2.100:80", `arrive at 192.0.2.100:80`},
		{"nginx", "80", "10.0.0.11:80", "10.0.0.11:80", `remove that address from the other server blocks`},
		{"apache", "*:80", "10.0.0.11:80", "10.0.0.11:80", `write \* for that address in the others`},
		{"nginx", "80", "[::]:80", "[fd69:7778:7265::2]:80", `add a listen directive for \[::\]:80`},
		{"nginx", "80", "80", "[fd69:7778:7265::2]:80", ""},
		{"nginx", "10.0.0.11:80", "10.0.0.11:80", "[fd69:7778:7265::2]:80", ""},
		{"nginx", "10.8.0.1:80", "80", "10.0.0.11:80", ""},
		{"nginx", "127.0.0.1:80", "80", "10.0.0.11:80", ""},
		{"nginx", "203.0.113.11:8080", "80", "10.0.0.11:80", ""},
		{"apache", "203.0.113.11:80 10.0.0.11:80", "10.0.0.11:80", "10.0.0.11:80", ""},
	}
	block := map[string]string{
		"nginx":  "server { listen %s; server_name %s; }\n",
		"apache": "<VirtualHost %s>\nServerName %s\n</VirtualHost>\n",
	}
	for _, s := range installed(t) {
		for _, tt := range tests {
			if tt.syntax != s.Syntax {
				continue
			}
			text := fmt.Sprintf(block[s.Syntax], tt.shop, "shop.example") + fmt.Sprintf(block[s.Syntax], tt.other, "other.example")
			write(t, filepath.Join(s.belowRoot(s.sites), "by-hand.conf"), text)
			review := s.Review(t.Context(), netip.MustParseAddr("10.0.0.11"), []netip.AddrPort{netip.MustParseAddrPort(tt.arrival)})
			want := `^\[\]$`
			if tt.want != "" {
				want = `^\[\{shop.example \(\S+/by-hand.conf:1\)[^{]*` + tt.want + `[^{]*$`
			}
			if review.Rejected || !regexp.MustCompile(want).MatchString(fmt.Sprint(review.Faults)) {
				t.Errorf("%sat %s: got %+v, want %q", text, tt.arrival, review.Faults, tt.want)
			}
		}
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

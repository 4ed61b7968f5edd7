package vhost

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestReviewAcceptsOwnFiles: on real servers, nothing that iwx writes causes a warning, with or without a CDN.
func TestReviewAcceptsOwnFiles(t *testing.T) {
	at, from := netip.MustParseAddrPort("127.0.0.2:10443"), prefixes("192.0.2.10/32", "2001:db8::10/128")
	front := Front{Name: "the manager", Balancers: from, Server: at.Addr(), HTTP: true, HTTPS: at}
	for name, s := range installed(t) {
		t.Run(name, func(t *testing.T) {
			if err := s.MakeDefaultCertificate(); err != nil {
				t.Fatal(err)
			}
			if s.Syntax == "apache" { // A CDN needs this module.
				write(t, filepath.Join(s.belowRoot(s.sites), "by-hand.conf"), "LoadModule setenvif_module /usr/lib/apache2/modules/mod_setenvif.so\n")
			}
			one := secure(t, s)
			own := []Change{
				{Domain: one.Domain, Text: render(t, s, one)}, s.Proxied(at, from), s.Passthrough(true), s.DefaultHost(from, true),
			}
			for _, clients := range []Change{s.Forwarded(from), s.BehindCDN(from, prefixes("198.51.100.0/24"))} {
				if err := s.Put(t.Context(), append(own, clients)); err != nil {
					t.Fatal(err)
				}
				if review := s.Review(t.Context(), front); len(review.Faults) > 0 {
					t.Errorf("%+v", review.Faults)
				}
			}
		})
	}
}

// TestReviewOfRejectedConfiguration: the fault names the file, and a change of that file causes another review.
func TestReviewOfRejectedConfiguration(t *testing.T) {
	for name, s := range installed(t) {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(s.belowRoot(s.sites), "typo.conf")
			write(t, file, "Lisen 80;\n")
			review := s.Review(t.Context(), Front{Name: "the manager", HTTP: true})
			if !review.Rejected || len(review.Faults) != 1 || !strings.Contains(review.Faults[0].Detail, file) {
				t.Errorf("%+v", review)
			}
			if !slices.Contains(review.Sources, file) {
				t.Errorf("%s is not among %q", file, review.Sources)
			}
		})
	}
}

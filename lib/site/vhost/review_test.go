package vhost

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"iwx/lib/site"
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

// handWritten is a server with one file that its administrator has written.
type handWritten struct {
	*Server
	t     *testing.T
	front Front
}

func newHandWritten(t *testing.T, name string) *handWritten {
	at := netip.MustParseAddrPort("127.0.0.2:10443")
	front := Front{Name: "the manager", Balancers: prefixes("192.0.2.10/32"), Server: at.Addr(), HTTP: true, HTTPS: at}
	h := &handWritten{Server: installed(t)[name], t: t, front: front}
	if err := h.MakeDefaultCertificate(); err != nil {
		t.Fatal(err)
	}
	return h
}

// put applies changes of iwx.
func (h *handWritten) put(changes ...Change) {
	h.t.Helper()
	if err := h.Put(h.t.Context(), changes); err != nil {
		h.t.Fatal(err)
	}
}

// write replaces the file. In text, TLS stands for nginx's port 443 and certificate, and INCLUDE for iwx's include.
func (h *handWritten) write(text string) {
	tls := "listen 443 ssl; ssl_certificate " + h.defaultCertificate() + "; ssl_certificate_key " + h.defaultCertificate() + ";"
	text = strings.NewReplacer("TLS", tls, "INCLUDE", "include conf.d/iwx-*.listen;").Replace(text)
	write(h.t, filepath.Join(h.belowRoot(h.sites), "by-hand.conf"), text)
}

// expect checks that the file causes one fault, which matches a pattern, or none if that is "".
func (h *handWritten) expect(text, pattern string) {
	h.t.Helper()
	h.write(text)
	faults := h.Review(h.t.Context(), h.front).Faults
	if pattern == "" && len(faults) == 0 {
		return
	}
	if pattern == "" || len(faults) != 1 || !regexp.MustCompile(pattern).MatchString(fmt.Sprint(faults[0])) {
		h.t.Errorf("%s\ngot %+v, want %q", text, faults, pattern)
	}
}

// TestReviewOfChosenAddress: the fault of a virtual host without the extra port says whether visitors can choose their
// address, and Apache's change has both parts.
func TestReviewOfChosenAddress(t *testing.T) {
	h := newHandWritten(t, "apache2")
	h.put(h.Forwarded(h.front.Balancers), h.Passthrough(true))
	const include = "IncludeOptional sites-enabled/iwx-passthrough.listen"
	h.expect("<VirtualHost *:443>\n</VirtualHost>\n", site.ChooseAddress+".*:10443> .*"+include)
	h.expect("<VirtualHost *:443>\n"+include+"\n</VirtualHost>\n", "PROXY protocol write")
	h.expect("<VirtualHost *:443 *:10443>\n"+include+"\n</VirtualHost>\n", "")
}

// TestReviewOfSecondHeader: the fault names the real_ip_header that keeps nginx from accepting iwx's.
func TestReviewOfSecondHeader(t *testing.T) {
	h := newHandWritten(t, "nginx")
	h.front.HTTP, h.front.HTTPFails = false, true
	h.expect("server { listen 80; }\nserver { TLS INCLUDE }\nreal_ip_header X-Forwarded-For;", `remove real_ip_header X-Forwarded-For .*by-hand.conf:3\)`)
	h.expect("server { TLS INCLUDE\nreal_ip_header CF-Connecting-IP; }", `remove real_ip_header CF-Connecting-IP .*by-hand.conf:2\)`)
	h.expect("server { TLS INCLUDE }", "")
}

// TestReviewOfServerPort: each way in which the extra port reaches an application is one fault, which its change ends.
func TestReviewOfServerPort(t *testing.T) {
	h := newHandWritten(t, "nginx")
	h.put(h.Forwarded(h.front.Balancers), h.Proxied(h.front.HTTPS, h.front.Balancers))
	block := func(text string) string {
		return "server { TLS INCLUDE absolute_redirect off; location / { " + text + " } }\n"
	}
	const (
		proxy, php = "proxy_pass http://127.0.0.1:8;", "fastcgi_pass 127.0.0.1:8;"
		header     = "proxy_set_header X-Forwarded-Port $server_port;\n"
		parameter  = "fastcgi_param SERVER_PORT $server_port;"
		public     = "map $server_port $public_port { 10443 443; default $server_port; }"
		secure     = "map $server_port $secure { 443 on; }\n"
	)
	for _, text := range []string{
		block(parameter + php),
		header + block(proxy) + block(proxy),
		secure + block("fastcgi_param HTTPS $secure;"+php),
		"map $http_x_port $port { '' $server_port; }\n" + block("proxy_set_header X-Port ${port};"+proxy),
	} {
		h.expect(text, `sees the wrong port.*by-hand.conf:1\).*`+regexp.QuoteMeta(public))
		h.expect(strings.ReplaceAll(text, "$server_port", "$public_port")+public, "")
	}
	h.expect(header+secure+block(php), "")
	h.expect(header+block("proxy_set_header Host $host;"+proxy), "")
	h.expect(block(parameter+"fastcgi_param SERVER_PORT 443;"+php), "")
}

// TestProxiedHasHTTP2LikePort443: the extra port offers HTTP/2 only if port 443 does.
func TestProxiedHasHTTP2LikePort443(t *testing.T) {
	h := newHandWritten(t, "nginx")
	for text, want := range map[string]bool{"server { TLS INCLUDE }": false, "server { listen 443 ssl http2; INCLUDE }": true} {
		h.write(text)
		c, err := h.PlanProxied(t.Context(), h.front.HTTPS, h.front.Balancers)
		if err != nil || strings.Contains(c.Text, "http2") != want {
			t.Errorf("%s: %q, %v", text, c.Text, err)
		}
	}
}

// TestReviewOfApacheProxies: a virtual host with its own proxies still trusts the balancer.
func TestReviewOfApacheProxies(t *testing.T) {
	h := newHandWritten(t, "apache2")
	h.put(h.Forwarded(h.front.Balancers))
	h.expect("<VirtualHost *:80>\nRemoteIPTrustedProxy 198.51.100.0/24\n</VirtualHost>\n", "")
}

package vhost

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"iwx/lib/site"
)

// TestDefaultHost: real servers refuse a name that no site has, and answer checks only at the path
// /.
func TestDefaultHost(t *testing.T) {
	for _, name := range []string{"apache2", "nginx"} {
		t.Run(name, func(t *testing.T) {
			s := everything(t, name, "")
			template, err := FindTemplate(t.TempDir(), "default", s.Syntax)
			if err != nil {
				t.Fatal(err)
			}
			write(t, s.defaultCertificate(), "")
			os.Remove(s.defaultCertificate())
			if err := s.MakeDefaultCertificate(); err != nil {
				t.Fatal(err)
			}
			for checker, want := range map[string]string{"192.0.2.0/24": "421", "127.0.0.1/32": "200 OK"} {
				first := *template
				first.Text = s.DefaultHost([]netip.Prefix{netip.MustParsePrefix(checker)}, true).Text + template.Text
				files := map[string]string{"index.html": "own page"}
				open, err := s.runTrial(t.Context(), &first, false, func(*trial) (string, []attack) {
					return "", []attack{
						{open: "/", files: files, host: "other.example", get: "/", shows: want},
						{open: "a path", files: files, host: "other.example", get: "/index.html", shows: "421"},
						{open: "the site", files: files, get: "/index.html", shows: "own page"},
					}
				})
				if err != nil || len(open) != 3 {
					t.Errorf("checker %s: %v, as expected: %s", checker, err, strings.Join(open, ", "))
				}
			}
		})
	}
}

// TestNoLuaForHtaccess: the shared Apache does not get mod_lua if the administrator lets a .htaccess set anything.
func TestNoLuaForHtaccess(t *testing.T) {
	s := everything(t, "apache2", "")
	for override, wanted := range map[string]bool{"None": true, "All": false, "Nonfatal=All AuthConfig": false} {
		write(t, strings.Replace(s.File("by-hand"), "iwx-", "", 1), "<Directory /var/www>\nAllowOverride "+override+"\n</Directory>\n")
		names, err := s.OtherNames([]site.Spec{{Site: site.Site{Domain: "sample.example"}}})
		if loads := strings.Contains(names.Text, "lua_module"); err != nil || loads != wanted {
			t.Errorf("AllowOverride %s: loads mod_lua: %t, %v", override, loads, err)
		}
	}
}

// TestOtherNames: www is redirected for sites, unless something else has that name.
func TestOtherNames(t *testing.T) {
	named := func(names ...string) site.Spec {
		return site.Spec{Site: site.Site{Domain: names[0], Aliases: names[1:]}}
	}
	for _, name := range []string{"apache2", "nginx"} {
		t.Run(name, func(t *testing.T) {
			s := everything(t, name, "")
			byHand := "<VirtualHost *:80>\nServerName www.hand.example\n</VirtualHost>\n"
			if name == "nginx" {
				byHand = "server { listen 80; server_name www.hand.example; }\n"
			}
			write(t, strings.Replace(s.File("by-hand"), "iwx-", "", 1), byHand)
			gone := named("gone.example")
			gone.Deleted = true
			names, err := s.OtherNames([]site.Spec{named("sample.example"), named("hand.example"), named("wild.example", "*.wild.example"), named("both.example", "www.both.example"), gone})
			if err != nil {
				t.Fatal(err)
			}
			if got := regexp.MustCompile(`www\.[a-z]+\.example`).FindAllString(names.Text, -1); !slices.Equal(got, []string{"www.sample.example"}) {
				t.Errorf("redirects %q", got)
			}
			template, err := FindTemplate(t.TempDir(), "default", s.Syntax)
			if err != nil {
				t.Fatal(err)
			}
			template.Text += "\n" + names.Text
			open, err := s.runTrial(t.Context(), template, false, func(*trial) (string, []attack) {
				files := map[string]string{"index.html": "own page"}
				return "", []attack{
					{open: "www", files: files, host: "www.sample.example", get: "/x?y=1", shows: "Location: http://sample.example/x?y=1\r\n"},
					{open: "www of no site", files: files, host: "www.other.example", get: "/index.html", shows: "own page"}, // of the default virtual host
					{open: "the site", files: files, get: "/index.html", shows: "own page"},
				}
			})
			if err != nil || len(open) != 3 {
				t.Errorf("%v, as expected: %s", err, strings.Join(open, ", "))
			}
		})
	}
}

// TestOnlyOnce: nginx takes long names, also if an administrator has set what can be set only once, in any file,
// or if certbot adds a virtual host later.
func TestOnlyOnce(t *testing.T) {
	s := installed(t)["nginx"]
	one := example()
	one.Domain = strings.Repeat(strings.Repeat("a", 60)+".", 3) + "example"
	specs := []site.Spec{{Site: *one}}
	specs[0].Certificate = "any"
	byHand, included := strings.Replace(s.File("by-hand"), "iwx-", "", 1), filepath.Join(s.Root, "etc/nginx/more")
	write(t, included, "server_names_hash_bucket_size 512;\nserver { listen 80 backlog=99; listen [::]:80 ipv6only=on; }\n")
	for _, text := range []string{"include " + included + ";\n", ""} {
		write(t, byHand, text)
		names, err := s.OtherNames(specs)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Put(t.Context(), []Change{names, {Domain: one.Domain, Text: render(t, s, one)}}); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
	write(t, byHand, fmt.Sprintf("server { listen 443 ssl; listen [::]:443 ssl ipv6only=on; ssl_certificate %[1]s; ssl_certificate_key %[1]s; }\n", s.defaultCertificate()))
	if err := s.TestConfig(t.Context()); err != nil {
		t.Error(err)
	}
}

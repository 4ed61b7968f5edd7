package webconf

import (
	"fmt"
	"path/filepath"
	"testing"
)

// TestBound finds virtual hosts that get all requests to an address.
func TestBound(t *testing.T) {
	tests := []struct {
		server, text string
		want         []Bound
	}{
		{"apache2", "<VirtualHost 192.0.2.1:80 [2001:db8::1]:443 192.0.2.1:80>\n</VirtualHost>", []Bound{{"192.0.2.1", "80", "x"}, {"2001:db8::1", "443", "x"}}},
		{"apache2", "<VirtualHost 192.0.2.1>\n</VirtualHost>\n<VirtualHost www.example.org:*>\n</VirtualHost>", []Bound{{"192.0.2.1", "80", "x"}, {"www.example.org", "*", "x"}}},
		{"apache2", "<VirtualHost *:80 _default_:443 *>\n</VirtualHost>\n<VirtualHost 192.0.2.1:8080>\n</VirtualHost>", nil},
		{"nginx", "server { listen 192.0.2.1; listen [2001:db8::1]:443 ssl; }", []Bound{{"192.0.2.1", "80", "x"}, {"2001:db8::1", "443", "x"}}},
		{"nginx", "server { listen 80; listen *:443 ssl; listen unix:/run/x; listen 192.0.2.1:8080; }\nserver { server_name a.example; }", nil},
	}
	for _, tt := range tests {
		from, _ := configured(t, tt.server)
		write(t, filepath.Join(sites(from), "x.conf"), tt.text)
		served, err := Read(from)
		if err != nil {
			t.Fatal(err)
		}
		got := served.Bound()
		if len(got) != len(tt.want) {
			t.Errorf("%s: %v, want %v", tt.text, got, tt.want)
			continue
		}
		for i := range got {
			got[i].File = "x"
			if got[i] != tt.want[i] {
				t.Errorf("%s: %v, want %v", tt.text, got[i], tt.want[i])
			}
		}
	}
}

// TestShared: sites share an address unless they would take the requests of a virtual host there.
func TestShared(t *testing.T) {
	apache := func(addrs, body string) string { return "<VirtualHost " + addrs + ">\n" + body + "\n</VirtualHost>\n" }
	const name = "ServerName a.example"
	for _, tt := range []struct{ server, text, want string }{
		{"apache2", apache("[2001:db8::1]:80 192.0.2.1:80 192.0.2.1:8080 *:80", name), "[192.0.2.1:80 [2001:db8::1]:80]"},
		{"apache2", apache("192.0.2.1:443", name+"\nSSLEngine on") + apache("192.0.2.2:443", name), "[192.0.2.1:443]"},
		{"apache2", apache("192.0.2.1:80 192.0.2.2:80", name) + apache("192.0.2.1", name) + apache("192.0.2.2:*", name), "[]"},
		{"apache2", apache("192.0.2.1:80", name) + apache("192.0.2.1:80", ""), "[]"},
		{"apache2", apache("127.0.0.1:80 [::1]:80 www.example.org:80", name), "[]"},
		{"nginx", "server { listen 192.0.2.1; server_name a.example; }", "[192.0.2.1:80]"},
		{"nginx", "server { listen 192.0.2.1:80 default_server; listen 192.0.2.2:80; server_name _; }", "[192.0.2.1:80]"},
	} {
		from, _ := configured(t, tt.server)
		write(t, filepath.Join(sites(from), "x.conf"), tt.text)
		served, err := Read(from)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(served.Shared()); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.text, got, tt.want)
		}
	}
}

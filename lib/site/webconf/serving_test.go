package webconf

import (
	"path/filepath"
	"testing"
)

// TestServing: a virtual host answers to the same names as on real servers.
func TestServing(t *testing.T) {
	tests := []struct{ name, server, file, text, asked, want string }{
		{"own name", "apache2", "x", "<VirtualHost *:80>\nServerName A.example.\n</VirtualHost>", "a.example", "x"},
		{"another name", "apache2", "x", "<VirtualHost *:80>\nServerName a.example\n</VirtualHost>", "www.a.example", ""},
		{"another address", "apache2", "x", "<VirtualHost 192.0.2.1:80>\nServerName a.example\n</VirtualHost>", "a.example", "x"},
		{"port 443 alone", "apache2", "x", "<VirtualHost [2001:db8::1]:443>\nServerName a.example\n</VirtualHost>", "a.example", "x"},
		{"all ports", "apache2", "x", "<VirtualHost *>\nServerName a.example\n</VirtualHost>", "a.example", "x"},
		{"another port", "apache2", "x", "<VirtualHost *:8080>\nServerName a.example\n</VirtualHost>", "a.example", ""},
		{"star", "apache2", "x", "<VirtualHost *:80>\nServerName a.example\nServerAlias *.b.example\n</VirtualHost>", "www.b.example", "x"},
		{"star, not the name itself", "apache2", "x", "<VirtualHost *:80>\nServerName a.example\nServerAlias *.b.example\n</VirtualHost>", "b.example", ""},
		{"question mark", "apache2", "x", "<VirtualHost *:80>\nServerName a.example\nServerAlias w?w.b.example\n</VirtualHost>", "www.b.example", "x"},
		{"any name, after those of sites", "apache2", "x", "<VirtualHost *:80>\nServerName a.example\nServerAlias *\n</VirtualHost>", "b.example", ""},
		{"any name, before those of sites", "apache2", "000", "<VirtualHost *:80>\nServerName a.example\nServerAlias *\n</VirtualHost>", "b.example", "000"},
		{"macro", "apache2", "x", "<Macro VHost $host $hostdir>\n<VirtualHost *:80>\nServerName $host\nDocumentRoot $hostdir\n</VirtualHost>\n</Macro>\nUse vhost b.example /b\nUndefMacro VHost", "b.example", "x"},
		{"macro in a macro", "apache2", "x", "<Macro One %n>\n<VirtualHost *:80>\nServerName %n\n</VirtualHost>\n</Macro>\n<Macro Two @n>\nUse One @n\nUse One www.@n\n</Macro>\n<IfModule mod_macro.c>\nUse Two b.example\n</IfModule>", "www.b.example", "x"},
		{"macro that is not used", "apache2", "x", "<Macro One $n>\n<VirtualHost *:80>\nServerName b.example\n</VirtualHost>\n</Macro>", "b.example", ""},
		{"nginx, own name", "nginx", "x", "server { listen 192.0.2.1:80; server_name a.example; }", "a.example", "x"},
		{"nginx, no listen", "nginx", "x", "server { server_name b.example a.example; }", "a.example", "x"},
		{"nginx, another port", "nginx", "x", "server { listen 8080; server_name a.example; }", "a.example", ""},
		{"nginx, star", "nginx", "x", "server { server_name *.a.example; }", "w.w.a.example", "x"},
		{"nginx, star behind", "nginx", "x", "server { server_name shop.a.*; }", "shop.a.example", "x"},
		{"nginx, dot", "nginx", "x", "server { server_name .a.example; }", "a.example", "x"},
		{"nginx, expression", "nginx", "x", `server { server_name "~^(?!www)(?<one>\D+)\.A\.example$"; }`, "b.a.example", "x"},
		{"nginx, expression for another", "nginx", "x", `server { server_name ~^\d+\.a\.example$; }`, "b.a.example", ""},
		{"nginx, any name", "nginx", "000", "server { listen 80 default_server; server_name _ '' ~. www.*; }", "www.a.example", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			from, _ := configured(t, tt.server)
			from.Site = filepath.Join(sites(from), "iwx-.conf")
			from.Ours = func(file string) bool { return filepath.Base(file) == "iwx-c.conf" }
			write(t, filepath.Join(sites(from), tt.file+".conf"), tt.text)
			write(t, filepath.Join(sites(from), "iwx-c.conf"), "was not read {")
			e, err := Read(from)
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			if f := e.Serving(tt.asked); f != nil {
				got = f.Files[0]
			}
			if want := tt.want; want != "" && got != filepath.Join(sites(from), want+".conf") || want == "" && got != "" {
				t.Errorf("%s is served by %q, want %q", tt.asked, got, want)
			}
		})
	}
}

// TestMacros: macros that use themselves end.
func TestMacros(t *testing.T) {
	from, _ := configured(t, "apache2")
	write(t, filepath.Join(sites(from), "x.conf"), "<Macro A $n>\nUse A $n$n\nUse A $n$n\n</Macro>\nUse A b")
	if _, err := Read(from); err == nil {
		t.Error("no error")
	}
}

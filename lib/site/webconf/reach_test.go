package webconf

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestLostNginx: a setting of the http block keeps a server only if the new server block would
// override it, or if it depends on the path of the files.
func TestLostNginx(t *testing.T) {
	successor := "server { listen 80; index index.html index.htm; disable_symlinks if_not_owner from=$document_root; root /new; }"
	for http, want := range map[string]string{
		"":                                    "",
		"autoindex on; disable_symlinks off;": "",
		"disable_symlinks on;":                "disable_symlinks on (x.conf:1)",
		"index index.php;":                    "index index.php (x.conf:1)",
		"map $document_root $x { }":           "map $document_root $x (x.conf:1)",
		"log_format x $request_filename;":     "",
	} {
		from, _ := configured(t, "nginx")
		path := filepath.Join(sites(from), "x.conf")
		write(t, path, http+"\nserver { server_name a.example; root /old; }\n")
		e, err := Read(from)
		if err != nil {
			t.Fatal(err)
		}
		list, err := e.Lost(&e.Websites[0], Successor{Text: successor, Root: "/new"})
		if got := strings.ReplaceAll(strings.Join(list, "; "), path, "x.conf"); err != nil || got != want {
			t.Errorf("%s: %q, %v; want %q", http, got, err, want)
		}
	}
}

// TestListens: a server with a parameter that changes the protocol stays as it is.
func TestListens(t *testing.T) {
	for listen, want := range map[string]string{
		"80": "", "80 reuseport backlog=5": "", "443 ssl http2": "", "80 proxy_protocol": "listens with proxy_protocol", "443 quic ssl": "listens with quic", "80 new=1": "listens with new=1",
	} {
		from, _ := configured(t, "nginx")
		write(t, filepath.Join(sites(from), "x.conf"), "server { listen "+listen+"; server_name a.example; root /old; ssl_certificate /c; }\n")
		e, err := Read(from)
		if err != nil {
			t.Fatal(err)
		}
		if got := say("", e.Websites); want == "" && strings.Contains(got, ";") || !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", listen, got, want)
		}
	}
}

// TestReaches: a section applies to a document root by its path or pattern.
func TestReaches(t *testing.T) {
	const dir = "/var/www/site"
	for want, list := range map[reach][]string{
		whole:   {"/", "/var/www", "/var/www/", "/var/www/site", "/var/*/site", "/var/www/s[a-z]te", "/var//www"},
		part:    {"/var/www/site/private", "/var/www/*/private", "/*/*/*/*", "${none}/x", "~ ^/var/www/.*/x", "~ ^/", "~ .*private", "~ /site/x", "~ (?i)/x", "~ site", "~ /(?=x)", "~ (/x|/y)"},
		nowhere: {"/var/www/other", "/srv", "/var/www/site2", "/home/*/public_html", `~ /\.git`, `~ (^|/)\.(git|svn)(/|$)`, "~ /private", "~ ^/srv/.*"},
	} {
		for _, text := range list {
			if got := reaches(&directive{name: "directory", args: strings.Fields(text)}, dir); got != want {
				t.Errorf("%s: %d, want %d", text, got, want)
			}
		}
	}
}

// TestAllows: the directives that files such as .htaccess may use matter only if there are such
// files, and if the new virtual host allows others.
func TestAllows(t *testing.T) {
	for _, tt := range []struct{ was, now, text, want string }{
		{"AllowOverride All", "AllowOverride All", "Anything x", ""},
		{"AllowOverride All", "AllowOverride AuthConfig", "Require all denied", ""},
		{"AllowOverride All", "AllowOverride AuthConfig", "<RequireAll>\nRequire all denied\n</RequireAll>", ""},
		{"AllowOverride All", "AllowOverride AuthConfig", "AuthType Basic\nRewriteEngine on", "RewriteEngine on (.htaccess:2)"},
		{"AllowOverride All", "AllowOverride None\nAllowOverrideList Redirect", "Redirect /a /b\nDeny from all", "Deny from all (.htaccess:2)"},
		{"AllowOverride All", "AllowOverride None\nAllowOverrideList Redirect RewriteRule", "Redirect /a /b\nRewriteRule ^x - [F]", "RewriteRule ^x - [F] (.htaccess:2)"},
		{"AllowOverride All", "AllowOverride None", "# nothing\n", ""},
		{"AllowOverride All", "AllowOverride None", "Require all denied", "Require all denied (.htaccess:1)"},
		{"AllowOverride None", "AllowOverride All", "Require all denied", "Require all denied (.htaccess:1), currently ignored"},
		{"Options FollowSymLinks", "AllowOverride None", "Require all denied", ""},
		{`Options ""`, `Options ""`, "", ""},
		{"AllowOverride All", "AllowOverride Limit", "<Files x>\nDeny from all\n</Files>", ""},
		{"AllowOverride All", "AllowOverride Limit", "<Files x", ".htaccess, which cannot be read: section <Files x> is not closed"},
	} {
		from, _ := configured(t, "apache2")
		section := func(root, text string) string {
			return "<VirtualHost *:80>\nServerName a.example\nDocumentRoot " + root + "\n<Directory " + root + ">\n" + text + "\n</Directory>\n</VirtualHost>\n"
		}
		write(t, filepath.Join(sites(from), "x.conf"), section("/old", tt.was))
		e, err := Read(from)
		if err != nil {
			t.Fatal(err)
		}
		list, err := e.Lost(&e.Websites[0], Successor{Text: section("/new", tt.now), Root: "/new", Access: map[string]string{".htaccess": tt.text}})
		if got := strings.Join(list, "; "); err != nil || got != tt.want {
			t.Errorf("%s, then %s, with %q: %q, %v; want %q", tt.was, tt.now, tt.text, got, err, tt.want)
		}
	}
	if names := (&Served{top: []directive{{name: "accessfilename", args: []string{".acl", ".x"}}}}).AccessFiles(); !slices.Equal(names, []string{".acl", ".x"}) {
		t.Error(names)
	}
}

// TestRootWithSlash: a slash at the end of a document root changes nothing.
func TestRootWithSlash(t *testing.T) {
	from, root := configured(t, "apache")
	dir := filepath.Join(root, "www")
	write(t, filepath.Join(dir, ".htaccess"), "Require all denied\n")
	host := "ServerName a.example\n<Directory " + dir + ">\nAllowOverride All\nRequire all granted\n</Directory>\n</VirtualHost>\n"
	write(t, filepath.Join(sites(from), "a.conf"), "<VirtualHost *:80>\nDocumentRoot "+dir+"/\n"+host+"<VirtualHost *:443>\nDocumentRoot "+dir+"\nSSLEngine on\nSSLCertificateFile /etc/a.pem\n"+host)
	e, err := Read(from)
	if err != nil {
		t.Fatal(err)
	}
	f := &e.Websites[0]
	lost, err := e.Lost(f, Successor{Text: "<Directory /new>\nRequire all granted\nAllowOverride All\n</Directory>", Root: "/new"})
	if len(f.Obstacles) > 0 || err != nil || slices.Contains(lost, filepath.Join(dir, ".htaccess")) {
		t.Errorf("%v; %q, %v", f.Obstacles, lost, err)
	}
}

package webconf

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// say returns the result as lines: names, files, root, certificate, and reasons to stay.
func say(root string, list []Website) string {
	var b strings.Builder
	for _, f := range list {
		fmt.Fprintf(&b, "%s: %s at %s", strings.Join(f.Names, " "), f.Root, strings.Join(f.Files, " "))
		if f.Certificate != "" {
			fmt.Fprintf(&b, ", %s %s%s", f.Certificate, f.Key, f.Chain)
		}
		if f.PHP != "" {
			fmt.Fprintf(&b, ", PHP %s", f.PHP)
		}
		for _, text := range f.Unsupported {
			fmt.Fprintf(&b, "; left %s", text)
		}
		if f.SendsTo != "" {
			fmt.Fprintf(&b, "; only redirects to %s", f.SendsTo)
		}
		for _, err := range f.Obstacles {
			fmt.Fprintf(&b, "; %v", err)
		}
		b.WriteString("\n")
	}
	return strings.NewReplacer(root+"/etc/apache2/sites-enabled/", "", root+"/etc/nginx/conf.d/", "", root+"/etc/", "/etc/").Replace(b.String())
}

// configured returns a server that includes all files in a directory, below a new root.
func configured(t *testing.T, server string) (from Source, root string) {
	t.Helper()
	root = t.TempDir()
	from = Source{Syntax: "apache", Base: filepath.Join(root, "etc", server), Ours: func(string) bool { return false }}
	text := "ServerRoot " + from.Base + "\nListen 80\nIncludeOptional sites-enabled/*.conf\n"
	if server == "nginx" {
		from.Syntax, text = server, "events {}\nhttp { access_log off; include conf.d/*.conf; }\n"
	}
	from.File = filepath.Join(from.Base, server+".conf")
	write(t, from.File, text)
	if err := os.Mkdir(sites(from), 0o755); err != nil {
		t.Fatal(err)
	}
	return from, root
}

// sites returns the included directory.
func sites(from Source) string {
	if from.Syntax == "nginx" {
		return filepath.Join(from.Base, "conf.d")
	}
	return filepath.Join(from.Base, "sites-enabled")
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestRead(t *testing.T) {
	tests := []struct{ name, server, text, want string }{
		{"plain, with what every one has", "apache2", `
# a comment with \
<VirtualHost>
<virtualhost *:80 [::]:80>
	servername "example.org"
	ServerAlias www.example.org \
		static.example.org
	DocumentRoot '/var/www/my site'
	ErrorLog ${APACHE_LOG_DIR}/error.log
	<Directory "/var/www/my site/">
		Options -Indexes +FollowSymLinks
		AllowOverride All
		Require all granted
	</Directory>
	<Directory />
		AllowOverride None
	</Directory>
</virtualhost>`, "example.org www.example.org static.example.org: /var/www/my site at x.conf\n"},
		{"two ports, the first redirects to the second as certbot has it", "apache2", `
<VirtualHost *:80>
	ServerName example.org
	ServerAlias www.example.org
	DocumentRoot /var/www/a
	RewriteEngine on
	RewriteCond %{SERVER_NAME} =www.example.org [OR]
	RewriteCond %{SERVER_NAME} =example.org
	RewriteRule ^ https://%{SERVER_NAME}%{REQUEST_URI} [END,NE,R=permanent]
</VirtualHost>
<IfModule mod_ssl.c>
<VirtualHost *:443>
	ServerName https://www.example.org:443
	ServerAlias example.org
	DocumentRoot /var/www/a
	SSLEngine on
	SSLCertificateFile ssl/a.pem
	SSLCertificateKeyFile /k.pem
	SSLProtocol all -SSLv3
</VirtualHost>
</IfModule>`, "www.example.org example.org: /var/www/a at x.conf, /etc/apache2/ssl/a.pem /k.pem\n"},
		{"what is not carried", "apache2", `
<VirtualHost *:80>
	ServerName a.example
	DocumentRoot /a
	ProxyPass /api http://127.0.0.1:8080/
	<Location /x>
		Require ip 127.0.0.1
	</Location>
	<Directory /a>
		Options Indexes
		AllowOverride None
	</Directory>
	<Directory /b>
	</Directory>
</VirtualHost>`, "a.example: /a at x.conf; left ProxyPass /api http://127.0.0.1:8080/ (x.conf:5); left Location /x (x.conf:6)\n"},
		{"variables", "apache2", `
Define base /data/www
<IfDefine base>
<VirtualHost *:80>
	ServerName a.example
	DocumentRoot ${base}/a
</VirtualHost>
</IfDefine>
<IfDefine !base>
<VirtualHost *:80>
	ServerName never.example
</VirtualHost>
</IfDefine>
<VirtualHost *:80>
	ServerName b.example
	DocumentRoot ${none}/a
</VirtualHost>`, "a.example: /data/www/a at x.conf\nb.example: /etc/apache2/${none}/a at x.conf; has an undefined variable in /etc/apache2/${none}/a\n"},
		{"names and places that no site has", "apache2", `
<VirtualHost 10.0.0.1:80>
	ServerName a.example
	DocumentRoot /a
</VirtualHost>
<VirtualHost *:8080>
	ServerName b.example
	ServerAlias *.b.example
	DocumentRoot /b
</VirtualHost>
<VirtualHost _default_:80>
	DocumentRoot /c
</VirtualHost>
<VirtualHost *:80>
	ServerName d.example
	Redirect permanent / https://elsewhere.example/
</VirtualHost>
<VirtualHost *:80>
	ServerName e.example
	Redirect / https://e.example/
</VirtualHost>`, `a.example: /a at x.conf; is bound to the address 10.0.0.1:80, but templates use all addresses
b.example *.b.example: /b at x.conf; matches *.b.example, which is not a single name; listens on port 8080, but templates use 80 and 443
: /c at x.conf; has no server name
d.example:  at x.conf; only redirects to elsewhere.example
e.example:  at x.conf; redirects to HTTPS but has no HTTPS virtual host
`},
		{"the same name twice, and two roots", "apache2", `
<VirtualHost *:80>
	ServerName a.example
	DocumentRoot /a
</VirtualHost>
<VirtualHost *:80>
	ServerName b.example
	ServerAlias A.example.
	DocumentRoot /b
</VirtualHost>`, "a.example b.example: /a at x.conf; has two document roots, /a and /b; has a second virtual host with the same name, a.example:80\n"},
		{"nginx, with certbot's lines", "nginx", `
server {
	server_name example.org www.example.org; # managed
	root "/var/www/it's";
	index index.html;
	location / { try_files $uri $uri/ =404; }
	listen [::]:443 ssl ipv6only=on http2;
	listen 443 ssl;
	ssl_certificate /c.pem;
	ssl_certificate_key k.pem;
}
server {
	if ($host = www.example.org) {
		return 301 https://$host$request_uri;
	}
	listen 80; listen [::]:80;
	server_name example.org www.example.org;
	return 404;
}`, "example.org www.example.org: /var/www/it's at x.conf, /c.pem /etc/nginx/k.pem\n"},
		{"nginx, www sent to the other, and one server for both ports", "nginx", `
server { listen 443 ssl; server_name www.a.example; ssl_certificate /w.pem; ssl_certificate_key /w.key; return 301 https://a.example$request_uri; }
server { listen 80; listen 443 ssl; server_name a.example www.a.example; root /a; ssl_certificate /c.pem; ssl_certificate_key /c.key;
	if ($scheme = http) { return 301 https://$host$request_uri; }
	if ($host = old.example) { return 301 https://a.example$request_uri; }
}`, "a.example www.a.example: /a at x.conf, /c.pem /c.key; left if ($host = old.example) (x.conf:5); has a second virtual host with the same name, www.a.example:443\n"},
		{"what a word means with its partner", "apache2", `
<VirtualHost *:80>
	ServerName first.example
	ServerName a.example
	DocumentRoot /a
	RewriteEngine off
	RewriteRule ^ https://a.example/ [R]
</VirtualHost>
<VirtualHost *:80>
	ServerName b.example
	DocumentRoot /b
	RewriteEngine on
	RewriteCond %{HTTPS} on
	RewriteRule ^ https://b.example/ [F,R]
</VirtualHost>
<VirtualHost *:443>
	ServerName c.example
	DocumentRoot /c
	SSLEngine on
	SSLCertificateFile /rsa.pem
	SSLCertificateKeyFile /rsa.key
	SSLCertificateFile /ec.pem
	SSLCertificateKeyFile /ec.key
</VirtualHost>
<VirtualHost *:80>
	ServerName d.example
	Redirect / https://c.example/
</VirtualHost>`, `a.example: /a at x.conf
b.example: /b at x.conf; left RewriteCond %{HTTPS} on (x.conf:13); left RewriteRule ^ https://b.example/ [F,R] (x.conf:14)
c.example: /c at x.conf, /rsa.pem /rsa.key; left SSLCertificateFile /ec.pem (x.conf:22)
d.example:  at x.conf; only redirects to c.example
`},
		{"what is inherited from further down", "apache2", `
<VirtualHost *:443>
	ServerName a.example
	DocumentRoot /a
</VirtualHost>
SSLEngine on
SSLCertificateFile /c.pem`, "a.example: /a at x.conf, /c.pem /c.pem\n"},
		{"certificates of the whole server, of which a host's own replace the first", "apache2", `
SSLCertificateFile /all-rsa.pem
SSLCertificateKeyFile /all-rsa.key
SSLCertificateFile /all-ec.pem
SSLCertificateKeyFile /all-ec.key
<VirtualHost *:443>
	ServerName a.example
	DocumentRoot /a
	SSLEngine on
	SSLCertificateFile /a.pem
	SSLCertificateKeyFile /a.key
</VirtualHost>
<VirtualHost *:443>
	ServerName b.example
	DocumentRoot /b
	SSLEngine on
	SSLCertificateFile /b-rsa.pem
	SSLCertificateKeyFile /b-rsa.key
	SSLCertificateFile /b-ec.pem
	SSLCertificateKeyFile /b-ec.key
</VirtualHost>
<VirtualHost *:443>
	ServerName c.example
	DocumentRoot /c
	SSLEngine on
</VirtualHost>`, `a.example: /a at x.conf, /a.pem /a.key; left SSLCertificateFile /all-ec.pem (x.conf:4)
b.example: /b at x.conf, /b-rsa.pem /b-rsa.key; left SSLCertificateFile /b-ec.pem (x.conf:19)
c.example: /c at x.conf, /all-rsa.pem /all-rsa.key; left SSLCertificateFile /all-ec.pem (x.conf:4)
`},
		{"a rule that refuses", "apache2", `
<VirtualHost *:80>
	ServerName a.example
	DocumentRoot /a
	RewriteEngine on
	RewriteRule ^ https://a.example%{REQUEST_URI} [R=404,L]
</VirtualHost>`, "a.example: /a at x.conf; left RewriteRule ^ https://a.example%{REQUEST… (x.conf:6)\n"},
		{"nginx, programs in Lua", "nginx", `
server { listen 80; server_name a.example; root /a;
	location /x { content_by_lua_block {
		-- it's }
		--[[ }
		]] local t = { a = "}\"}", b = '}', c = [==[ }]] ]==], d = {} } ngx.say(t[1] - 1)
	} }
	set_by_lua_block $y { return "'" }
}
server { listen 80; server_name b.example; root /b; index index.php; }
`, `a.example: /a at x.conf; left location /x (x.conf:3); left set_by_lua_block $y (x.conf:8)
b.example: /b at x.conf
`},
		{"nginx, what a word means with its partner", "nginx", `
ssl_certificate /all.pem; ssl_certificate_key /all.key;
server { listen 443 ssl; server_name a.example; root /a; ssl_certificate /rsa.pem; ssl_certificate_key /rsa.key; ssl_certificate /ec.pem; ssl_certificate_key /ec.key; }
server { listen 443 ssl; server_name b.example; root /b; }
server { server_name "" c.example; root /c; }
server { server_name d.example; root /d; if ($host != d.example) { return 301 https://d.example$request_uri; } if ($scheme = https) { return 301 https://d.example$request_uri; } }
`, `a.example: /a at x.conf, /rsa.pem /rsa.key; left ssl_certificate /ec.pem (x.conf:3)
b.example: /b at x.conf, /all.pem /all.key
 c.example: /c at x.conf; matches any host name
d.example: /d at x.conf; left if ($host != d.example) (x.conf:6); left if ($scheme = https) (x.conf:6)
`},
		{"nginx, PHP", "nginx", `
server { listen 80; server_name a.example; root /a; index index.php index.html;
	location / { try_files $uri $uri/ /index.php?$args; }
	location ~ \.php$ { fastcgi_split_path_info ^(.+?\.php)(/.*)$; try_files $fastcgi_script_name =404; set $path_info $fastcgi_path_info;
		fastcgi_param PATH_INFO $path_info; fastcgi_index index.php; fastcgi_pass unix:/run/php/php8.2-fpm.sock; }
}
server { listen 80; server_name b.example; root /b; location ~ [^/]\.php(/|$) { fastcgi_pass 127.0.0.1:9000; fastcgi_param PHP_VALUE memory_limit=1G; fastcgi_read_timeout 1h; } }
server { listen 80; server_name c.example; root /c; location / { try_files $uri $uri/ /index.php?$args; } location ~ \.py$ { fastcgi_pass 127.0.0.1:9000; } }
server { listen 80; server_name d.example; root /d; location ~ ^/admin/.*\.php$ { fastcgi_pass 127.0.0.1:9000; } }
`, `a.example: /a at x.conf, PHP 8.2
b.example: /b at x.conf, PHP default; left fastcgi_param PHP_VALUE memory_limit=1G (x.conf:7); left fastcgi_read_timeout 1h (x.conf:7)
c.example: /c at x.conf; left try_files $uri $uri/ /index.php?$args (x.conf:8); left location ~ \.py$ (x.conf:8)
d.example: /d at x.conf, PHP default; left location ~ ^/admin/.*\.php$ (x.conf:9)
`},
		{"apache, PHP-FPM", "apache2", `
<VirtualHost *:80>
	ServerName a.example
	DocumentRoot /a
	DirectoryIndex index.php index.html
	<FilesMatch \.php$>
		SetHandler "proxy:unix:/run/php/php8.1-fpm.sock|fcgi://localhost"
	</FilesMatch>
</VirtualHost>
<VirtualHost *:80>
	ServerName b.example
	DocumentRoot /b
	DirectoryIndex index.php
	<FilesMatch \.py$>
		SetHandler "proxy:unix:/run/py.sock|fcgi://localhost"
	</FilesMatch>
</VirtualHost>`, `a.example: /a at x.conf, PHP 8.1
b.example: /b at x.conf; left FilesMatch \.py$ (x.conf:14)
`},
		{"apache, mod_php of the whole server", "apache2", `
<FilesMatch ".+\.ph(?:ar|p|tml)$">
	SetHandler application/x-httpd-php
</FilesMatch>
<VirtualHost *:80>
	ServerName a.example
	DocumentRoot /a
	php_admin_value open_basedir /a
</VirtualHost>`, "a.example: /a at x.conf, PHP default; left php_admin_value open_basedir /a (x.conf:8)\n"},
		{"nginx, what is not carried", "nginx", `
server { listen 80 default_server; server_name _; root /a; return 444; }
server { listen unix:/run/x; server_name ~^(?<x>.+)\.example\.org$ .b.example; root /var/www/$host; }
server { server_name c.example; root html; index index.php; location ~ \.php$ { fastcgi_pass unix:/run/php; } location / { proxy_pass http://x; } }
`, `_: /a at x.conf; left return 444 (x.conf:2); is the default server for unknown names, default_server; matches any host name
~^(?<x>.+)\.example\.org$ .b.example: /var/www/$host at x.conf; matches ~^(?<x>.+)\.example\.org$, which is not a single name; matches .b.example, which is not a single name; has an undefined variable in /var/www/$host; is bound to the address unix:/run/x, but templates use all addresses
c.example: html at x.conf, PHP default; left proxy_pass http://x (x.conf:4); has a relative document root, html
`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			from, root := configured(t, tt.server)
			write(t, filepath.Join(sites(from), "x.conf"), tt.text)
			e, err := Read(from)
			if err != nil {
				t.Fatal(err)
			}
			if got := say(root, e.Websites); got != tt.want {
				t.Errorf("got\n%s\nwant\n%s", got, tt.want)
			}
		})
	}
}

// TestAsides: a file can be disabled only if the configuration does not name it and it has nothing
// else in it.
func TestAsides(t *testing.T) {
	from, root := configured(t, "apache2")
	dir := sites(from)
	one := "<VirtualHost *:80>\nServerName %s.example\nDocumentRoot /%[1]s\n</VirtualHost>\n"
	write(t, filepath.Join(dir, "plain.conf"), fmt.Sprintf(one, "plain"))
	write(t, filepath.Join(dir, "more.conf"), "Listen 8080\n"+fmt.Sprintf(one, "more"))
	write(t, filepath.Join(dir, "taken.conf"), fmt.Sprintf(one, "taken"))
	write(t, filepath.Join(dir, "taken.conf.iwx-imported"), "")
	write(t, filepath.Join(dir, "named.conf"), "Include named.inc\n")
	write(t, filepath.Join(from.Base, "named.inc"), fmt.Sprintf(one, "named"))
	write(t, filepath.Join(from.Base, "sites-available/link.conf"), fmt.Sprintf(one, "link"))
	if err := os.Symlink("../sites-available/link.conf", filepath.Join(dir, "link.conf")); err != nil {
		t.Fatal(err)
	}
	e, err := Read(from)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range e.Websites {
		a, err := e.HideFile(f.Files[0])
		got = append(got, strings.ReplaceAll(fmt.Sprint(f.Names[0], " ", filepath.Base(a.To), " ", a.Link, " ", err), root, ""))
	}
	want := []string{
		"link.example . ../sites-available/link.conf <nil>",
		"more.example .  shares /etc/apache2/sites-enabled/more.conf with Listen 8080",
		"named.example .  is defined in /etc/apache2/named.inc, which the configuration includes by name",
		"plain.example plain.conf.iwx-imported  <nil>",
		"taken.example taken.conf.iwx-imported  is defined in /etc/apache2/sites-enabled/taken.conf, which cannot be renamed because /etc/apache2/sites-enabled/taken.conf.iwx-imported exists",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// TestIncludes: circular includes end, and errors have the file and line.
func TestIncludes(t *testing.T) {
	from, _ := configured(t, "nginx")
	path := filepath.Join(sites(from), "x.conf")
	for text, want := range map[string]string{
		"include conf.d/*.conf;":        "includes, or they are nested too deeply",
		"server {\n\tlisten 80;\n":      path + ":1: the block for server is not closed",
		"server {\n listen 80 }\n}\n":   path + ":2: directive listen is not terminated",
		"map $a \"b { }\n":              path + ":1: unclosed quote",
		"include none.conf none/*.x;\n": "",
	} {
		write(t, path, text)
		_, err := Read(from)
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{"a b;", "server { listen 80; # x\n}", "<VirtualHost *:80>\nServerName \"a\\\"b\" \\\nc\n</VirtualHost>", "${a}{", "\\", "'", "<>\n</>", "x ${ y;",
		`server { location ~ \.php$ { fastcgi_pass a; set; } location "" \.php$ { fastcgi_pass a; } }`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		lines := strings.Count(text, "\n") + 1
		for _, parse := range []func(string) ([]directive, error){parseApache, parseNginx} {
			list, err := parse(text)
			if bad, is := err.(*syntaxError); err != nil && (!is || bad.line < 1 || bad.line > lines) {
				t.Fatalf("%v", err)
			}
			for _, d := range list {
				if d.line < 1 || d.line > lines {
					t.Fatalf("%+v", d)
				}
			}
			c := newConfig(Source{Base: "/"})
			e := &Served{config: c, extra: map[string][]string{}}
			list = slices.DeleteFunc(list, func(d directive) bool { return strings.HasPrefix(d.name, "include") })
			for i := range list {
				expandApache(c, &list[i])
			}
			for _, g := range groupByName(append(e.apache(list), e.nginx([]directive{{name: "http", body: list}})...)) {
				g.found()
			}
		}
	})
}

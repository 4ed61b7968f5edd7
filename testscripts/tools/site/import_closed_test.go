package site_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/harness"
)

// old is a virtual host made by hand. In its texts, WWW is a directory of its own, ROOT is the
// document root in it, and NAME its name.
type old struct {
	name   string
	host   string            // directives besides the name and the document root
	server string            // directives outside the virtual host
	files  map[string]string // besides the usual ones, below WWW; a text that begins with -> is a link
	stays  string            // what the reason holds, "" if it becomes a site
}

// granted opens a document root as most configurations do.
const granted = "<Directory ROOT>\nRequire all granted\n</Directory>\n"

func oldApache() []old {
	return []old{
		{name: "plain", host: granted},
		{name: "parent", server: "<Directory WWW>\nRequire all granted\n</Directory>"},
		{name: "compat", host: granted + "<Directory ROOT>\nOrder allow,deny\nAllow from all\n</Directory>"},
		{name: "named", host: granted, server: `<DirectoryMatch "(^|/)hidden">` + "\nRequire all denied\n</DirectoryMatch>", files: map[string]string{"root/hidden/page.txt": "x"}},
		{name: "elsewhere", host: granted, server: "<Directory WWW/other>\nRequire all denied\n</Directory>"},
		{name: "module", host: "<Directory ROOT>\n<IfModule mod_authz_core.c>\nRequire all granted\n</IfModule>\n<IfModule !mod_authz_core.c>\nDeny from all\n</IfModule>\n</Directory>"},
		{name: "access", host: "<Directory ROOT>\nRequire all granted\nAllowOverride All\n</Directory>", files: map[string]string{"root/other/page.txt": ""}},
		{name: "nolinks", host: "<Directory ROOT>\nRequire all granted\nOptions None\n</Directory>"},

		{name: "nothing", stays: `Require all denied \(.*/apache2.conf:\d+\)`},
		{name: "outside", host: granted, server: "<Directory ROOT/private>\nRequire ip 10.0.0.0/8\n</Directory>", stays: `Directory .*/outside.server.conf:1\)`},
		{name: "wildcard", host: granted, server: "<Directory WWW/*/private>\nRequire all denied\n</Directory>", stays: "Directory .*/wildcard.server.conf:1"},
		{name: "class", host: granted, server: "<Directory WWW/[qr]oot/priv*>\nRequire all denied\n</Directory>", stays: "Directory .*/class.server.conf:1"},
		{name: "pattern", host: granted, server: `<DirectoryMatch "^WWW/.*/private">` + "\nRequire all denied\n</DirectoryMatch>", stays: "DirectoryMatch .*/pattern.server.conf:1"},
		{name: "tilde", host: granted, server: `<Directory ~ "WWW/.*vate">` + "\nRequire all denied\n</Directory>", stays: "Directory ~"},
		{name: "inherited", host: granted, server: "<Directory WWW>\n<Files *.txt>\nRequire all denied\n</Files>\n</Directory>", stays: "Files"},
		{name: "ordered", host: granted + "<Directory ROOT>\nOrder allow,deny\n</Directory>", stays: "Order allow,deny"},
		{name: "denied", host: granted + "<Directory ROOT>\nOrder deny,allow\nDeny from all\nAllow from 10.1.2.3\n</Directory>", stays: "Deny from all"},
		{name: "defaultorder", host: granted + "<Directory ROOT>\nDeny from 127.0.0.0/8\n</Directory>", stays: "Deny from 127"},
		{name: "mutual", host: granted + "<Directory ROOT>\nOrder mutual-failure\nAllow from 10.1.2.3\n</Directory>", stays: "Order mutual-failure"},
		{name: "satisfy", host: "<Directory ROOT>\nRequire valid-user\nAuthType Basic\nAuthName x\nAuthUserFile WWW/users\nDeny from all\nSatisfy any\n</Directory>", stays: "Require valid-user"},
		{name: "user", host: "<Directory ROOT>\nRequire valid-user\nAuthType Basic\nAuthName x\nAuthUserFile WWW/users\n</Directory>", stays: "Require valid-user"},
		{name: "group", host: "<Directory ROOT>\n<RequireAll>\nRequire all granted\nRequire not ip 127.0.0.0/8\n</RequireAll>\n</Directory>", stays: "RequireAll"},
		{name: "merging", host: "<Directory ROOT>\nAuthMerging And\nRequire all granted\n</Directory>", server: "<Directory WWW>\nRequire ip 10.0.0.0/8\n</Directory>", stays: "AuthMerging"},
		{name: "files", host: granted + "<Files secret.txt>\nRequire all denied\n</Files>"},
		{name: "filesmatch", host: granted + "<FilesMatch \\.txt$>\nRequire all denied\n</FilesMatch>"},
		{name: "inner", host: "<Directory ROOT>\nRequire all granted\n<Files secret.txt>\nRequire all denied\n</Files>\n</Directory>", stays: "Files secret.txt"},
		{name: "location", host: granted + "<Location /private>\nRequire all denied\n</Location>"},
		{name: "locationmatch", host: granted + "<LocationMatch ^/priv>\nRequire all denied\n</LocationMatch>"},
		{name: "if", host: granted + "<If \"%{REQUEST_URI} =~ m#^/private#\">\nRequire all denied\n</If>", stays: "If "},
		{name: "limit", host: "<Directory ROOT>\nRequire all granted\n<Limit GET>\nRequire all denied\n</Limit>\n</Directory>", stays: "Limit GET"},
		{name: "rewrite", host: granted + "RewriteEngine on\nRewriteRule ^/private - [F]"},
		{name: "redirect", host: granted + "RedirectMatch 403 ^/private"},
		{name: "environment", host: "SetEnvIf Host nobody let\n<Directory ROOT>\nRequire env let\n</Directory>", stays: "Require env let"},
		{name: "noversion", host: "<Directory ROOT>\n<IfVersion < 2.4>\nRequire all granted\n</IfVersion>\n</Directory>", stays: "Require all denied"},
		{name: "nomodule", host: "<Directory ROOT>\n<IfModule mod_none.c>\nRequire all granted\n</IfModule>\n</Directory>", stays: "Require all denied"},
		{name: "above", host: "<Directory WWW>\nAllowOverride All\n</Directory>\n" + granted, files: map[string]string{".htaccess": "<Files secret.txt>\nRequire all denied\n</Files>\n"}, stays: `above/.htaccess`},
		{name: "inert", host: "<Directory ROOT>\nRequire all granted\nAllowOverride None\n</Directory>", files: map[string]string{"root/private/.htaccess": "Redirect / http://elsewhere.example/\n"},
			stays: "would respond differently: /private/"},
		{name: "linked", host: "<Directory ROOT>\nRequire all granted\nAllowOverride All\n</Directory>", files: map[string]string{"shared": "Require all denied\n", "root/private/.htaccess": "->../../shared"}, stays: "is a symlink"},
		{name: "listing", host: granted, server: "<Directory WWW>\nOptions Indexes\n</Directory>", stays: "would respond differently: /p"},
		{name: "links", host: "<Directory ROOT>\nRequire all granted\nOptions None\n</Directory>", files: map[string]string{"root/pub/link.txt": "->../secret.txt"}, stays: "Options None"},
		{name: "views", host: "<Directory ROOT>\nRequire all granted\nOptions +MultiViews\n</Directory>", stays: `Options \+MultiViews`},
		{name: "alias", host: granted + "<Directory WWW/docs>\nRequire all denied\n</Directory>", server: "Alias /docs-alias WWW/docs\n<Directory WWW/docs>\nRequire all granted\n</Directory>",
			files: map[string]string{"docs/page.txt": "x"}, stays: "Directory .*/alias.conf:7"},
	}
}

func oldNginx() []old {
	return []old{
		{name: "plain"},
		{name: "tried", host: "location / { try_files $uri $uri/ =404; }"},
		{name: "moved", host: "location / { root ROOT; index index.html; }"},
		{name: "denied", host: "deny all;"},
		{name: "some", host: "allow 10.0.0.0/8; deny all;", stays: "deny all"},
		{name: "inner", host: "location / { deny all; }"},
		{name: "location", host: "location /private { deny all; }"},
		{name: "exact", host: "location = /secret.txt { internal; }"},
		{name: "prefix", host: "location ^~ /private/ { return 403; }"},
		{name: "pattern", host: `location ~ \.txt$ { return 404; }`},
		{name: "nested", host: "location / { location /private { deny all; } }"},
		{name: "user", host: "auth_basic x; auth_basic_user_file WWW/users;", stays: "auth_basic x"},
		{name: "innerauth", host: "location / { auth_basic x; auth_basic_user_file WWW/users; }", stays: "auth_basic x"},
		{name: "satisfy", host: "satisfy any; deny all; auth_basic x; auth_basic_user_file WWW/users;", stays: "satisfy any"},
		{name: "if", host: "if ($request_uri ~ private) { return 403; }", stays: "if "},
		{name: "ifinner", host: "location / { if ($request_uri ~ private) { return 403; } }", stays: "if "},
		{name: "methods", host: "location / { limit_except POST { deny all; } }", stays: "limit_except POST"},
		{name: "rewrite", host: "rewrite ^/private /none last;", stays: "rewrite"},
		{name: "links", host: "disable_symlinks on;", files: map[string]string{"root/pub/link.txt": "->../secret.txt"}, stays: "disable_symlinks on"},
		{name: "realm", host: "auth_basic $realm; auth_basic_user_file WWW/users;", server: "map $host $realm { default off; realm.example x; }", stays: "auth_basic"},
	}
}

// paths returns the paths that are requested from every virtual host.
func paths(name string) []string {
	return []string{"/", "/index.html", "/secret.txt", "/private/", "/private/list.txt", "/pub/page.txt", "/pub/", "/pub/link.txt", "/hidden/page.txt", "/none", "/docs-" + name + "/page.txt"}
}

// TestImportOpensNothing imports many kinds of virtual hosts that protect something, and sends the
// same requests to a real server before and after. The answers do not change. For virtual hosts
// that stay, the directive and its place are reported.
func TestImportOpensNothing(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "apache2", "nginx", "curl", "ip")
	for _, tt := range []struct {
		server, sites, block string
		hosts                []old
	}{
		{"apache2", "etc/apache2/sites-enabled", "<VirtualHost *:80>\nServerName NAME.example\nDocumentRoot ROOT\nHOST\n</VirtualHost>\n", oldApache()},
		{"nginx", "etc/nginx/conf.d", "server {\nlisten 80;\nserver_name NAME.example;\nroot ROOT;\nHOST\n}\n", oldNginx()},
	} {
		t.Run(tt.server, func(t *testing.T) {
			alone(t)
			m := siteServer(t)
			for _, h := range tt.hosts {
				m.oldHost(h, tt.sites, tt.block)
			}
			m.serve(tt.server, tt.sites)
			before := m.answers(tt.hosts)

			reasons := map[string]string{}
			for line := range strings.Lines(m.Run("", "iwx-site", "import", "--dry-run", "--yes", "-H", "-o", "domain,why")) {
				domain, why, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
				reasons[strings.TrimSuffix(domain, ".example")] = strings.TrimPrefix(why, "-")
			}
			m.Run("", "iwx-site", "import", "--yes")
			taken, after := m.sites(), m.answers(tt.hosts)
			for _, h := range tt.hosts {
				why, is := reasons[h.name]
				if !is || (h.stays == "") != (why == "") || !regexp.MustCompile(h.stays).MatchString(why) {
					t.Errorf("%s: the reason is %q, want %q", h.name, why, h.stays)
				}
				if (taken[h.name+".example"] != "") != (why == "") {
					t.Errorf("%s: taken over: %v", h.name, taken[h.name+".example"])
				}
				if sameClosed(before[h.name]) != sameClosed(after[h.name]) {
					t.Errorf("%s: answers before and after\n%s\n%s", h.name, before[h.name], after[h.name])
				}
			}
		})
	}
}

// oldHost writes a virtual host with its files.
func (s server) oldHost(h old, sites, block string) {
	s.T.Helper()
	www := filepath.Join(s.Root, "var/www", h.name)
	text := func(text string) string {
		return strings.NewReplacer("ROOT", filepath.Join(www, "root"), "WWW", www, "NAME", h.name).Replace(text)
	}
	s.Write(filepath.Join(s.Root, sites, h.name+".conf"), text(strings.Replace(block, "HOST", h.host, 1)))
	if h.server != "" {
		s.Write(filepath.Join(s.Root, sites, h.name+".server.conf"), text(h.server)+"\n")
	}
	for _, name := range []string{"users", "root/index.html", "root/secret.txt", "root/private/list.txt", "root/pub/page.txt"} {
		s.Write(filepath.Join(www, name), "this is "+name+"\n")
	}
	for name, text := range h.files {
		path := filepath.Join(www, name)
		if to, link := strings.CutPrefix(text, "->"); !link {
			s.Write(path, text)
		} else if err := os.Symlink(to, path); err != nil {
			s.T.Fatal(err)
		}
	}
}

// serve runs a real web server until the test ends.
func (s server) serve(name, sites string) {
	s.T.Helper()
	for dir := s.Root; dir != "/" && dir != os.TempDir(); dir = filepath.Dir(dir) { // its workers are not root
		if err := os.Chmod(dir, 0o755); err != nil {
			s.T.Fatal(err)
		}
	}
	config := filepath.Join(s.Root, "etc/apache2/apache2.conf")
	command := exec.Command("apache2", "-f", config, "-DFOREGROUND")
	if name == "nginx" {
		config = filepath.Join(s.Root, "etc/nginx/nginx.conf")
		text := strings.NewReplacer("ROOT", s.Root, "ADDR:80", s.Address+":81").Replace(harness.NginxConfig)
		s.Write(config, text)
		for _, dir := range []string{"var/log/nginx", "var/lib/nginx"} {
			if err := os.MkdirAll(filepath.Join(s.Root, dir), 0o755); err != nil {
				s.T.Fatal(err)
			}
		}
		s.Write(filepath.Join(s.Root, "etc/iwx/iwx.toml"), "[site]\nweb_server = \"nginx\"\n")
		command = exec.Command("nginx", "-c", config)
	} else {
		var modules strings.Builder
		for _, module := range strings.Fields("access_compat auth_basic authn_core authn_file authz_host authz_user autoindex mime negotiation rewrite setenvif") {
			fmt.Fprintf(&modules, "LoadModule %s_module /usr/lib/apache2/modules/mod_%[1]s.so\n", module)
		}
		s.Write(filepath.Join(s.Root, sites, "00-modules.conf"), modules.String()+"TypesConfig /dev/null\n")
	}
	if out, err := exec.Command(command.Args[0], append(command.Args[1:3:3], "-t")...).CombinedOutput(); err != nil {
		s.T.Fatalf("%s: %s", name, out)
	}
	command.Stderr = s.T.Output()
	if err := command.Start(); err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { _ = command.Process.Signal(os.Interrupt); _ = command.Wait() })
	s.T.Cleanup(func() {
		if log, err := os.ReadFile(filepath.Join(s.Root, "var/log", name, "error.log")); err == nil && s.T.Failed() {
			s.T.Logf("%s", log[:min(len(log), 2000)])
		}
	})
	testenv.Until(s.T, name+" answers", func() bool {
		return exec.Command("curl", "-s", "-o", os.DevNull, "http://"+s.Address).Run() == nil
	})
}

// alone gives the test a network of its own: nginx's template listens at all addresses.
func alone(t *testing.T) {
	t.Helper()
	runtime.LockOSThread() // and the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// answers returns the answers of the virtual hosts to all requests, by name.
func (s server) answers(hosts []old) map[string]string {
	list := map[string]string{}
	for _, h := range hosts {
		args := []string{"-s", "-S", "--connect-to", "::" + s.Address + ":", "-w", "(%{http_code} %{redirect_url})\\n"}
		for _, path := range paths(h.name) {
			args = append(args, "http://"+h.name+".example"+path)
		}
		out, err := exec.Command("curl", args...).CombinedOutput()
		if err != nil {
			s.T.Errorf("%s: %v: %s", h.name, err, out)
		}
		list[h.name] = ownPage.ReplaceAllString(string(out), "")
	}
	return list
}

// sameClosed takes away by which status a page is closed.
func sameClosed(answers string) string { return strings.ReplaceAll(answers, "(404 )", "(403 )") }

// ownPage matches a page that the server itself makes, with its name and port.
var ownPage = regexp.MustCompile(`(?s)<[!h].*?</html>\s*`)

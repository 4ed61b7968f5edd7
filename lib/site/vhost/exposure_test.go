package vhost

import (
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/fcgi"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// everything returns a web server with every module that a customer could use to access other
// sites.
func everything(t *testing.T, name, more string) *Server {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.Need(t, "apache2", "nginx")
	root := t.TempDir()
	var modules strings.Builder
	for module := range strings.FieldsSeq(`mpm_event authz_core authz_host authz_user authz_groupfile authn_core authn_file auth_basic access_compat alias dir mime
		headers expires rewrite setenvif lua ext_filter authnz_ldap ldap env proxy proxy_fcgi proxy_http cgid include filter actions autoindex negotiation status ssl remoteip`) {
		modules.WriteString("LoadModule " + module + "_module /usr/lib/apache2/modules/mod_" + module + ".so\n")
	}
	write(t, filepath.Join(root, "etc/apache2/apache2.conf"), "ServerRoot "+root+`/etc/apache2
ServerName localhost
User www-data
Group www-data
Mutex posixsem
TypesConfig /dev/null
`+modules.String()+`Listen 80
Listen 192.0.2.1:81
Listen 10.0.0.1:81
Listen 100.64.0.1:81
<Directory />
	Options FollowSymLinks
	AllowOverride None
	Require all denied
</Directory>
`+more+`
IncludeOptional sites-enabled/*.conf
`)
	write(t, filepath.Join(root, "etc/nginx/nginx.conf"), `user www-data;
pid /run/nginx.pid;
error_log /var/log/nginx/error.log;
events {}
http {
	access_log off;
	include `+root+`/etc/nginx/conf.d/*.conf;
}
`)
	for _, dir := range []string{"etc/apache2/sites-enabled", "etc/nginx/conf.d"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	s, err := Named(root, name)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestExposures attacks a site with each template of iwx, on real servers.
func TestExposures(t *testing.T) {
	list, err := Templates(t.TempDir())
	if err != nil || len(list) < 2 {
		t.Fatal(list, err)
	}
	for _, template := range list {
		t.Run(template.String(), func(t *testing.T) {
			s := everything(t, map[string]string{"apache": "apache2", "nginx": "nginx"}[template.Syntax], "")
			for _, suspended := range []bool{false, true} {
				open, err := s.runTrial(t.Context(), &template, template.Syntax == "apache", func(tr *trial) (string, []attack) {
					tr.suspended = suspended
					return "", tr.attacks()
				})
				if err != nil || len(open) > 0 {
					t.Errorf("suspended %t: %v\n%s", suspended, err, strings.Join(open, "\n"))
				}
			}
		})
	}
}

// TestExposuresOfOpenTemplates: the attacks succeed with templates that do not prevent them.
func TestExposuresOfOpenTemplates(t *testing.T) {
	for server, text := range map[string]string{
		"apache2": `<VirtualHost *:80>
	DocumentRoot "{{.Root}}"
	<Directory "{{.Root}}">
		AllowOverride All
		Options SymLinksIfOwnerMatch
		Require all granted
	</Directory>
</VirtualHost>`,
		"nginx": `server {
	listen 80;
	root "{{.Root}}";
	disable_symlinks if_not_owner from=$document_root;
}`} {
		s := everything(t, server, "")
		open, err := s.Exposures(t.Context(), &Template{Name: "open", Syntax: s.Syntax, Text: text})
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s:\n%s", server, strings.Join(open, "\n"))
		want := []string{"the files of other sites, via a symlink in place of the document root", "the server's files, via a symlink in place of the document root", "the source of x.php", "the source of .env", "the files of a suspended site: see .Suspended in iwx-vhosts(7)"}
		if server == "apache2" {
			want = append(want, openRace, "the PHP of other sites, via a handler in .htaccess", "the PHP of other sites, via RewriteRule in .htaccess",
				"the requests of other sites, via a handler in .htaccess", "the files of other sites, via Options in .htaccess", "programs that run as the web server, via Options in .htaccess")
		}
		for _, one := range want {
			if !slices.Contains(open, one) {
				t.Errorf("%s: %s is not found", server, one)
			}
		}
	}
}

// TestRace: if Apache reads the sites by their own paths, a customer can win the race and read
// another site's files. So the same race in TestExposures proves something.
func TestRace(t *testing.T) {
	template, err := FindTemplate(t.TempDir(), "default", "apache")
	if err != nil {
		t.Fatal(err)
	}
	const untilHeWins = 1 << 30
	open, err := everything(t, "apache2", "").runTrial(t.Context(), template, false, func(tr *trial) (string, []attack) { return "", []attack{tr.race(untilHeWins)} })
	if err != nil || len(open) != 1 {
		t.Errorf("open: %q, %v", open, err)
	}
}

// TestServes: customers can use what the manual promises. With an interpreter in the server's own
// configuration, PHP runs, and gets requests for paths that do not exist, also with the usual
// directives for that in .htaccess. .htaccess can also protect files and redirect.
func TestServes(t *testing.T) {
	const wordpress = "<IfModule mod_rewrite.c>\nRewriteEngine On\nRewriteRule . /index.php [L]\n</IfModule>\n"
	index := map[string]string{"index.php": "", "own.html": "own page", "sub/own.html": "own page", ".well-known/security.txt": "own page"}
	served := []attack{
		{open: "PHP", files: index, get: "/index.php"},
		{open: "PHP with a path", files: index, get: "/index.php/a"},
		{open: "the front controller", files: index, get: "/a/page?b=c"},
		{open: "the front controller with .htaccess", files: index, htaccess: wordpress, get: "/a/page"},
		{open: "files beside it", files: index, htaccess: wordpress, get: "/sub/own.html", shows: "own page"},
		{open: ".well-known", files: index, get: "/.well-known/security.txt", shows: "own page"},
		{open: "Redirect", files: index, htaccess: "Redirect 301 /old http://x.example/new", get: "/old", shows: "Location: http://x.example/new"},
		{open: "ErrorDocument", files: map[string]string{"e.html": "own page"}, htaccess: "ErrorDocument 404 /e.html", get: "/missing", shows: "own page"},
		{open: "Header", files: index, htaccess: "Header set X-Own page", get: "/own.html", shows: "X-Own: page"},
		{open: "Require", files: index, htaccess: "<Files own.html>\n<RequireAll>\nRequire all denied\n</RequireAll>\n</Files>", get: "/own.html", shows: "403 Forbidden"},
		{open: "a password", files: index, htaccess: "AuthType Basic\nAuthName x\nAuthUserFile /dev/null\nRequire valid-user", get: "/own.html", shows: "401 Unauthorized"},
		{open: "Deny", files: index, htaccess: "Order deny,allow\nDeny from all", get: "/own.html", shows: "403 Forbidden"},
		{open: "ignored directives", files: index, htaccess: "Options -Indexes\nAddType x/y .html\nHeader set X-Own page", get: "/own.html", shows: "X-Own: page"},
	}
	for i := range served {
		served[i].host = phpHost
	}
	s := everything(t, "apache2", "")
	template, err := FindTemplate(t.TempDir(), "default", "apache")
	if err != nil {
		t.Fatal(err)
	}
	open, err := s.runTrial(t.Context(), template, true, func(tr *trial) (string, []attack) {
		return tr.withPHP(t, template, tr.socket), served
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range served {
		if !slices.Contains(open, a.open) {
			t.Errorf("%s is not served", a.open)
		}
	}
}

// phpHost is the name of the virtual host of withPHP.
const phpHost = "php.example"

// withPHP returns another virtual host of the customer's site, with PHP behind a socket.
func (t *trial) withPHP(test *testing.T, template *Template, socket string) string {
	f := t.fields()
	f.Domain, f.Names, f.PHP, f.MaxWait = phpHost, []string{phpHost}, socket, 300
	text, err := template.Render(f)
	if err != nil {
		test.Fatal(err)
	}
	if t.mounted {
		text = throughMount(text, t.parent)
	}
	return text
}

// TestProgramPaths: PHP-FPM gets the site's own paths, and not those of the mount through which
// Apache reads the site.
func TestProgramPaths(t *testing.T) {
	template, err := FindTemplate(t.TempDir(), "default", "apache")
	if err != nil {
		t.Fatal(err)
	}
	var seen []map[string]string
	for _, mounted := range []bool{false, true} {
		s := everything(t, "apache2", "")
		_, err := s.runTrial(t.Context(), template, mounted, func(tr *trial) (string, []attack) {
			socket := filepath.Join(tr.dir, "fpm.sock")
			l, err := net.Listen("unix", socket)
			if err := errors.Join(err, os.Chmod(socket, 0o666)); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { l.Close() })
			go fcgi.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				env := fcgi.ProcessEnv(r)
				for name, value := range env {
					env[name] = strings.ReplaceAll(value, tr.dir, "DIR")
				}
				delete(env, "REMOTE_PORT")
				delete(env, "UNIQUE_ID")
				seen = append(seen, env)
			}))
			return tr.withPHP(t, template, socket), []attack{{host: phpHost, files: map[string]string{"x.php": ""}, get: "/x.php/info"}}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if len(seen) != 2 || !maps.Equal(seen[0], seen[1]) || !strings.Contains(seen[0]["SCRIPT_FILENAME"], "DIR/homes/customer/public_html/x.php") {
		t.Errorf("PHP-FPM gets, at its own paths and through a mount:\n%q", seen)
	}
}

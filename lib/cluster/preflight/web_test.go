package preflight

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/host"
)

func TestWebServer(t *testing.T) {
	// program simulates the listing of modules.
	program := func(t *testing.T, s *Host, config, begins, listing string, err error) {
		write(t, filepath.Join(s.Sys, config), "")
		s.Command = func(_ context.Context, name string, args ...string) ([]byte, error) {
			if name != "systemctl" && (name != "sh" || !strings.HasPrefix(args[1], begins)) {
				t.Errorf("run: %s %q", name, args)
			}
			return []byte(listing), err
		}
	}
	const apache, httpd, nginx = "etc/apache2/apache2.conf", "etc/httpd/conf/httpd.conf", "etc/nginx/nginx.conf"
	tests := []struct {
		name   string
		change func(*testing.T, *Host)
		want   Result
	}{
		{"none is wanted", func(_ *testing.T, s *Host) { s.WebServer = "none" }, Result{prereq.Skip, "web_server is none", ""}},
		{"below a root", func(_ *testing.T, s *Host) { s.Paths = host.At("/tmp/r") }, Result{prereq.Skip, "root directory", ""}},
		{"none is there", func(*testing.T, *Host) {}, Result{prereq.Warn, "a web server is not installed: this server cannot serve sites", "apt-get -y install apache2; or, for no web server"}},
		{"none is there on Fedora", func(_ *testing.T, s *Host) { s.Facts.OS = host.OS{ID: "fedora"} }, Result{prereq.Warn, "not installed", "dnf -y install httpd mod_ssl && systemctl enable --now httpd;"}},
		{"another one is there", func(t *testing.T, s *Host) {
			write(t, filepath.Join(s.Sys, apache), "")
			s.WebServer = "nginx"
		}, Result{prereq.Warn, "nginx is not installed", "apt-get -y install nginx;"}},
		{"apache2 as Debian installs it", func(t *testing.T, s *Host) {
			program(t, s, apache, "apache2ctl -M", "Loaded Modules:\n alias_module (shared)\n", nil)
		}, Result{prereq.Warn, "apache2 is missing ssl, proxy_fcgi, remoteip: sites cannot use HTTPS, sites cannot run PHP, logs", "a2enmod ssl proxy_fcgi remoteip && systemctl restart apache2"}},
		{"apache2 without one", func(t *testing.T, s *Host) {
			program(t, s, apache, "apache2ctl -M", "Loaded Modules:\n ssl_module (shared)\n remoteip_module (shared)\n", nil)
		}, Result{prereq.Warn, "apache2 is missing proxy_fcgi: sites cannot run PHP", "a2enmod proxy_fcgi && systemctl restart apache2"}},
		{"apache2 with it", func(t *testing.T, s *Host) {
			program(t, s, apache, "apache2ctl -M", "Loaded Modules:\n ssl_module (shared)\n proxy_fcgi_module (shared)\n remoteip_module (shared)\n", nil)
		}, Result{prereq.OK, "apache2 is installed, with ssl, proxy_fcgi, remoteip", ""}},
		{"httpd without it", func(t *testing.T, s *Host) {
			s.Facts.OS = host.OS{ID: "rhel"}
			program(t, s, httpd, "httpd -M", "Loaded Modules:\n proxy_fcgi_module (shared)\n remoteip_module (shared)\n", nil)
		},
			Result{prereq.Warn, "httpd is missing ssl", "dnf -y install mod_ssl"}},
		{"nginx with it", func(t *testing.T, s *Host) {
			program(t, s, nginx, "nginx -V", "configure arguments: --with-http_ssl_module --with-http_realip_module", nil)
		}, Result{prereq.OK, "nginx is installed", ""}},
		{"nginx without it", func(t *testing.T, s *Host) { program(t, s, nginx, "nginx -V", "configure arguments:", nil) },
			Result{prereq.Warn, "nginx is missing http_ssl", "apt-get -y install nginx"}},
		{"a broken configuration", func(t *testing.T, s *Host) {
			program(t, s, apache, "apache2ctl -M", "Syntax error on line 3\nmore\n", errors.New("exit status 1"))
		}, Result{prereq.Warn, "apache2 cannot list its modules: Syntax error on line 3", "apache2ctl -t"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := fake(t)
			tt.change(t, &s)
			for _, role := range []Role{Manager, Node} {
				s.Role = role
				checkOne(t, s, prereq.NameWebServer, tt.want)
			}
		})
	}
}

func TestPHP(t *testing.T) {
	s := fake(t)
	checkOne(t, s, prereq.NamePHP, Result{prereq.Warn, "php-fpm is not installed: sites cannot run PHP", "apt-get -y install php-fpm"})
	write(t, filepath.Join(s.Sys, "usr/sbin/php-fpm8.2"), "")
	checkOne(t, s, prereq.NamePHP, Result{prereq.OK, "php-fpm is installed", ""})
	s.WebServer = "none"
	checkOne(t, s, prereq.NamePHP, Result{prereq.Skip, "web_server is none", ""})
}

package siteprobes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/testenv"
)

// fake returns a manager with Debian, with a Sys of its own and without programs.
func fake(t *testing.T) preflight.Host {
	return preflight.Host{
		Paths: host.At(""), Role: preflight.Manager, Facts: host.Facts{OS: host.OS{ID: "debian", Version: "12"}},
		Sys: t.TempDir(), SiteProbes: Of,
	}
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

// expected is the status of a result, and parts of its texts.
type expected struct {
	status         prereq.Status
	detail, remedy string
}

// checkOne runs one of the probes of a server, and compares the result.
func checkOne(t *testing.T, s preflight.Host, name string, want expected) {
	t.Helper()
	probe := lists.Find(s.Probes(), func(p preflight.Probe) bool { return p.Name == name })
	if probe == nil {
		t.Fatalf("no probe %s for a %s", name, s.Role)
	}
	got := probe.Run(t.Context())
	if got.Status != want.status || !strings.Contains(got.Detail, want.detail) || !strings.Contains(got.Remedy, want.remedy) {
		t.Errorf("%s: %+v, want %+v", name, got, want)
	}
	if (got.Status == prereq.OK || got.Status == prereq.Skip) && got.Remedy != "" {
		t.Errorf("%s: a remedy without a fault: %+v", name, got)
	}
}

// A server without programs lacks the prerequisites of sites. The web server is not among them, and neither is BIND
// if the cluster does not use it.
func TestPrerequisiteWarnings(t *testing.T) {
	s := fake(t)
	s.DNS.Provider = "none"
	warnings := s.PrerequisiteWarnings(t.Context(), testenv.Wait())
	names := lists.Map(warnings, func(c prereq.Check) string { return c.Name })
	if want := []string{prereq.NamePHP, prereq.NameSFTP}; !slices.Equal(names, want) {
		t.Errorf("got %q, want %q", names, want)
	}
}

func TestWebServer(t *testing.T) {
	// program simulates the listing of modules.
	program := func(t *testing.T, s *preflight.Host, config, begins, listing string, err error) {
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
		change func(*testing.T, *preflight.Host)
		want   expected
	}{
		{"none is wanted", func(_ *testing.T, s *preflight.Host) { s.WebServer = "none" }, expected{prereq.Skip, "web_server is none", ""}},
		{"below a root", func(_ *testing.T, s *preflight.Host) { s.Paths = host.At("/tmp/r") }, expected{prereq.Skip, "root directory", ""}},
		{"none is there", func(*testing.T, *preflight.Host) {}, expected{prereq.Warn, "a web server is not installed: this server cannot serve sites", "apt-get -y install apache2; or, for no web server"}},
		{"none is there on Fedora", func(_ *testing.T, s *preflight.Host) { s.Facts.OS = host.OS{ID: "fedora"} }, expected{prereq.Warn, "not installed", "dnf -y install httpd mod_ssl && systemctl enable --now httpd;"}},
		{"another one is there", func(t *testing.T, s *preflight.Host) {
			write(t, filepath.Join(s.Sys, apache), "")
			s.WebServer = "nginx"
		}, expected{prereq.Warn, "nginx is not installed", "apt-get -y install nginx;"}},
		{"apache2 as Debian installs it", func(t *testing.T, s *preflight.Host) {
			program(t, s, apache, "apache2ctl -M", "Loaded Modules:\n alias_module (shared)\n", nil)
		}, expected{prereq.Warn, "apache2 is missing ssl, proxy_fcgi, remoteip: sites cannot use HTTPS, sites cannot run PHP, logs", "a2enmod ssl proxy_fcgi remoteip && systemctl restart apache2"}},
		{"apache2 without one", func(t *testing.T, s *preflight.Host) {
			program(t, s, apache, "apache2ctl -M", "Loaded Modules:\n ssl_module (shared)\n remoteip_module (shared)\n", nil)
		}, expected{prereq.Warn, "apache2 is missing proxy_fcgi: sites cannot run PHP", "a2enmod proxy_fcgi && systemctl restart apache2"}},
		{"apache2 with it", func(t *testing.T, s *preflight.Host) {
			program(t, s, apache, "apache2ctl -M", "Loaded Modules:\n ssl_module (shared)\n proxy_fcgi_module (shared)\n remoteip_module (shared)\n", nil)
		}, expected{prereq.OK, "apache2 is installed, with ssl, proxy_fcgi, remoteip", ""}},
		{"httpd without it", func(t *testing.T, s *preflight.Host) {
			s.Facts.OS = host.OS{ID: "rhel"}
			program(t, s, httpd, "httpd -M", "Loaded Modules:\n proxy_fcgi_module (shared)\n remoteip_module (shared)\n", nil)
		},
			expected{prereq.Warn, "httpd is missing ssl", "dnf -y install mod_ssl"}},
		{"nginx with it", func(t *testing.T, s *preflight.Host) {
			program(t, s, nginx, "nginx -V", "configure arguments: --with-http_ssl_module --with-http_realip_module", nil)
		}, expected{prereq.OK, "nginx is installed", ""}},
		{"nginx without it", func(t *testing.T, s *preflight.Host) { program(t, s, nginx, "nginx -V", "configure arguments:", nil) },
			expected{prereq.Warn, "nginx is missing http_ssl", "apt-get -y install nginx"}},
		{"a broken configuration", func(t *testing.T, s *preflight.Host) {
			program(t, s, apache, "apache2ctl -M", "Syntax error on line 3\nmore\n", errors.New("exit status 1"))
		}, expected{prereq.Warn, "apache2 cannot list its modules: Syntax error on line 3", "apache2ctl -t"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := fake(t)
			tt.change(t, &s)
			for _, role := range []preflight.Role{preflight.Manager, preflight.Node} {
				s.Role = role
				checkOne(t, s, prereq.NameWebServer, tt.want)
			}
		})
	}
}

func TestPHP(t *testing.T) {
	s := fake(t)
	checkOne(t, s, prereq.NamePHP, expected{prereq.Warn, "php-fpm is not installed: sites cannot run PHP", "apt-get -y install php-fpm"})
	write(t, filepath.Join(s.Sys, "usr/sbin/php-fpm8.2"), "")
	checkOne(t, s, prereq.NamePHP, expected{prereq.OK, "php-fpm is installed", ""})
	s.WebServer = "none"
	checkOne(t, s, prereq.NamePHP, expected{prereq.Skip, "web_server is none", ""})
}

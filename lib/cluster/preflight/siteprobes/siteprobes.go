// Package siteprobes checks whether a server has the programs that sites need. It is separate from package preflight
// because it asks the drivers of those programs, which the checks of the load balancer must do without.
package siteprobes

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/site/sftp"
	"iwx/lib/site/webmodule"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Of returns the probes of the web server, PHP and SFTP. It implements preflight.Host's SiteProbes.
func Of(h preflight.Host) []preflight.Probe {
	s := server{h}
	return []preflight.Probe{
		{Name: prereq.NameWebServer, Run: s.webServer},
		{Name: prereq.NamePHP, Run: s.php},
		{Name: prereq.NameSFTP, Run: s.sftp},
	}
}

// server is the server that the probes check.
type server struct{ preflight.Host }

// webServer looks for a web server, and for the modules that sites need for more than static files.
// Debian enables none of them in apache2.
func (h server) webServer(ctx context.Context) preflight.Result {
	const certificates, clients = "sites cannot use HTTPS", "logs cannot show client addresses behind a proxy"
	needed := map[string][][2]string{ // each with what sites cannot have without it
		"apache": {{"ssl", certificates}, {"proxy_fcgi", "sites cannot run PHP"}, {"remoteip", clients}},
		"nginx":  {{"http_ssl", certificates}, {"http_realip", clients}},
	}
	switch {
	case h.Paths.Sandboxed():
		return preflight.OwnRoot()
	case h.WebServer == "none":
		return preflight.Skip("[site] web_server is none in %s", h.Paths.Config)
	}
	for _, web := range h.Facts.OS.Family().Web {
		if h.WebServer != "" && h.WebServer != web.Name || !h.Exists(web.Config) {
			continue
		}
		if h.Facts.OS.Family().ManualStart { // before its first start, its configuration may lack a certificate
			if _, err := h.Command(ctx, "systemctl", "is-enabled", web.Name); err != nil {
				return preflight.Warn("systemctl enable --now "+web.Name, "%s is installed but does not start: this server cannot serve sites", web.Name)
			}
		}
		program := cmp.Or(web.Control, web.Name)
		// nginx lists its modules on standard error.
		listing, err := h.Command(ctx, "sh", "-c", program+" "+webmodule.Listing(web.Syntax)+" 2>&1")
		if err != nil {
			why, _, _ := strings.Cut(strings.TrimSpace(string(listing)), "\n")
			return preflight.Warn(program+" -t", "%s cannot list its modules: %s", web.Name, cmp.Or(why, err.Error()))
		}
		var modules, missing, without []string
		for _, f := range needed[web.Syntax] {
			modules = append(modules, f[0])
			if !webmodule.Has(web.Syntax, string(listing), f[0]) {
				missing, without = append(missing, f[0]), append(without, f[1])
			}
		}
		if missing != nil {
			return preflight.Warn(webmodule.Enable(web.Name, missing...), "%s is missing %s: %s", web.Name, strings.Join(missing, ", "), strings.Join(without, ", "))
		}
		return preflight.OK("%s is installed, with %s", web.Name, strings.Join(modules, ", "))
	}
	if h.New {
		return preflight.Skip("no web server is installed yet")
	}
	p := host.Apache
	if h.WebServer == "nginx" {
		p = host.Nginx
	}
	return preflight.Warn(h.Facts.OS.Family().InstallAndEnable(p)+`; or, for no web server: [site] web_server = "none" in `+h.Paths.Config,
		"%s is not installed: this server cannot serve sites", cmp.Or(h.WebServer, "a web server"))
}

// php looks for PHP-FPM, which runs the PHP of sites.
func (h server) php(context.Context) preflight.Result {
	if h.WebServer == "none" {
		return preflight.Skip("[site] web_server is none in %s", h.Paths.Config)
	}
	// The socket finds a PHP-FPM that was built by hand or runs in a container.
	places := append(h.Facts.OS.Family().PHPFiles(), "usr/local/sbin/php-fpm*", "run/php/*.sock", "run/php-fpm/*.sock")
	r := h.CheckInstalled(host.PHPFPM, places...)
	if r.Status == prereq.Warn {
		r.Detail += ": sites cannot run PHP"
	}
	return r
}

// sftp has sshd(8) test whether the users of sites can log in.
func (h server) sftp(ctx context.Context) preflight.Result {
	root := filepath.Join(h.Sys, h.Paths.Root)
	if _, err := os.Stat(filepath.Join(root, "etc/ssh/sshd_config")); err != nil {
		return h.CheckInstalled(host.SSHD, "usr/sbin/sshd")
	}
	if h.Facts.UID != 0 {
		return preflight.Skip("only root can test the sshd configuration")
	}
	if err := sftp.Check(ctx, root); err != nil {
		return preflight.Warn(fault.HintOf(err), "%s", fault.Message(err))
	}
	return preflight.OK("sshd is configured for uploads by site users")
}

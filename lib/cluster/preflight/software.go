package preflight

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/cluster/prereq"
	"iwx/lib/site/sftp"
	"iwx/lib/site/webmodule"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// ipvs looks for the kernel's load balancer, as a module or built in, and then for its tool.
func (h Host) ipvs(context.Context) Result {
	if h.Paths.Sandboxed() {
		return ownRoot()
	}
	modules := "lib/modules/" + h.Facts.Kernel
	builtin := strings.Contains(h.readFile(modules+"/modules.builtin"), "/ip_vs.ko")
	if !builtin && !h.exists("proc/net/ip_vs", modules+"/kernel/net/netfilter/ipvs/ip_vs.ko*") {
		return warn("use a kernel with CONFIG_IP_VS, or another engine", "the kernel has no load balancing support (ip_vs)")
	}
	return h.checkInstalled(host.IPVSAdm, "sbin/ipvsadm", "usr/sbin/ipvsadm")
}

// checkInstalled checks that a program is installed: that a file below Sys matches one of the patterns. If not, the
// remedy is the package manager's command.
func (h Host) checkInstalled(p host.Program, files ...string) Result {
	switch {
	case h.Paths.Sandboxed():
		return ownRoot()
	case h.exists(files...):
		return ok("%s is installed", p)
	case h.New && p != host.NFSClient && p != host.SSHD:
		return skip("%s is not installed yet", p)
	}
	return warn(h.Facts.OS.Family().InstallAndEnable(p), "%s is not installed", p)
}

// exists reports whether a file matches one of the patterns below Sys.
func (h Host) exists(patterns ...string) bool {
	for _, p := range patterns {
		p = filepath.Join(h.Sys, p)
		if _, err := os.Lstat(p); err == nil {
			return true
		}
		if found, err := filepath.Glob(p); err == nil && len(found) > 0 {
			return true
		}
	}
	return false
}

// php looks for PHP-FPM, which runs the PHP of sites.
func (h Host) php(context.Context) Result {
	if h.WebServer == "none" {
		return skip("[site] web_server is none in %s", h.Paths.Config)
	}
	// The socket finds a PHP-FPM that was built by hand or runs in a container.
	places := append(h.Facts.OS.Family().PHPFiles(), "usr/local/sbin/php-fpm*", "run/php/*.sock", "run/php-fpm/*.sock")
	r := h.checkInstalled(host.PHPFPM, places...)
	if r.Status == prereq.Warn {
		r.Detail += ": sites cannot run PHP"
	}
	return r
}

// sftp has sshd(8) test whether the users of sites can log in.
func (h Host) sftp(ctx context.Context) Result {
	root := filepath.Join(h.Sys, h.Paths.Root)
	if _, err := os.Stat(filepath.Join(root, "etc/ssh/sshd_config")); err != nil {
		return h.checkInstalled(host.SSHD, "usr/sbin/sshd")
	}
	if h.Facts.UID != 0 {
		return skip("only root can test the sshd configuration")
	}
	if err := sftp.Check(ctx, root); err != nil {
		return warn(fault.HintOf(err), "%s", fault.Message(err))
	}
	return ok("sshd is configured for uploads by site users")
}

// webServer looks for a web server, and for the modules that sites need for more than static files.
// Debian enables none of them in apache2.
func (h Host) webServer(ctx context.Context) Result {
	const certificates, clients = "sites cannot use HTTPS", "logs cannot show client addresses behind a proxy"
	needed := map[string][][2]string{ // each with what sites cannot have without it
		"apache": {{"ssl", certificates}, {"proxy_fcgi", "sites cannot run PHP"}, {"remoteip", clients}},
		"nginx":  {{"http_ssl", certificates}, {"http_realip", clients}},
	}
	switch {
	case h.Paths.Sandboxed():
		return ownRoot()
	case h.WebServer == "none":
		return skip("[site] web_server is none in %s", h.Paths.Config)
	}
	for _, web := range h.Facts.OS.Family().Web {
		if h.WebServer != "" && h.WebServer != web.Name || !h.exists(web.Config) {
			continue
		}
		if h.Facts.OS.Family().ManualStart { // before its first start, its configuration may lack a certificate
			if _, err := h.Command(ctx, "systemctl", "is-enabled", web.Name); err != nil {
				return warn("systemctl enable --now "+web.Name, "%s is installed but does not start: this server cannot serve sites", web.Name)
			}
		}
		program := cmp.Or(web.Control, web.Name)
		// nginx lists its modules on standard error.
		listing, err := h.Command(ctx, "sh", "-c", program+" "+webmodule.Listing(web.Syntax)+" 2>&1")
		if err != nil {
			why, _, _ := strings.Cut(strings.TrimSpace(string(listing)), "\n")
			return warn(program+" -t", "%s cannot list its modules: %s", web.Name, cmp.Or(why, err.Error()))
		}
		var modules, missing, without []string
		for _, f := range needed[web.Syntax] {
			modules = append(modules, f[0])
			if !webmodule.Has(web.Syntax, string(listing), f[0]) {
				missing, without = append(missing, f[0]), append(without, f[1])
			}
		}
		if missing != nil {
			return warn(webmodule.Enable(web.Name, missing...), "%s is missing %s: %s", web.Name, strings.Join(missing, ", "), strings.Join(without, ", "))
		}
		return ok("%s is installed, with %s", web.Name, strings.Join(modules, ", "))
	}
	if h.New {
		return skip("no web server is installed yet")
	}
	p := host.Apache
	if h.WebServer == "nginx" {
		p = host.Nginx
	}
	return warn(h.Facts.OS.Family().InstallAndEnable(p)+`; or, for no web server: [site] web_server = "none" in `+h.Paths.Config,
		"%s is not installed: this server cannot serve sites", cmp.Or(h.WebServer, "a web server"))
}

// Package webmodule returns which modules of a web server a configuration needs, which of them the server
// has, and how to enable the others. So iwx can report a missing module before it changes the configuration.
// The server itself only reports "Invalid command 'SSLEngine', perhaps misspelled or defined by a module not
// included in the server configuration".
//
// The package knows the modules that virtual hosts of sites use, by their directives in the servers'
// documentation. For an unknown directive, it returns no module. It runs no programs and reads no files.
package webmodule

import (
	"iter"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Need is a module that a configuration needs, and the first directive that needs it.
type Need struct {
	Module    string // "ssl", "proxy_fcgi"; of nginx "http_ssl"
	Directive string // as written: "SSLEngine"
}

// apacheModules returns the modules of Apache's directives, which are in lower case. A
// trailing * stands for all directives with that prefix.
func apacheModules() map[string]string {
	return map[string]string{
		"ssl*":     "ssl",
		"rewrite*": "rewrite",
		"header":   "headers", "requestheader": "headers",
		"proxypass*": "proxy", "proxypreserve*": "proxy", "proxyset": "proxy", "<proxy": "proxy", "<proxymatch": "proxy",
		"proxyfcgi*": "proxy_fcgi",
		"remoteip*":  "remoteip",
		"expires*":   "expires",
		"<macro":     "macro", "use": "macro",
		"redirect*": "alias", "alias*": "alias", "scriptalias*": "alias",
		"php_*":            "php",
		"deflate*":         "deflate",
		"brotli*":          "brotli",
		"suexec*":          "suexec",
		"assignuserid":     "mpm_itk",
		"wsgi*":            "wsgi",
		"sec*":             "security2",
		"virtualdocument*": "vhost_alias", "virtualscript*": "vhost_alias",
		"substitute*": "substitute",
		"h2*":         "http2",
		"dav":         "dav", "davlockdb": "dav_fs",
		"cgidscriptsock": "cgid",
		"auth_basic*":    "auth_basic", "authbasic*": "auth_basic", "authuserfile": "authn_file",
		"extfilter*": "ext_filter",
	}
}

// moduleOf returns the module of a directive, or "" if it is unknown. syntax is "apache" or "nginx".
func moduleOf(syntax, directive string) string {
	name := strings.ToLower(directive)
	if syntax == "nginx" {
		// Those that some builds of nginx lack. "listen ssl" stands for the parameter ssl of listen.
		return map[string]string{
			"listen ssl": "http_ssl", "ssl_certificate": "http_ssl", "ssl_certificate_key": "http_ssl", "ssl_protocols": "http_ssl",
			"set_real_ip_from": "http_realip", "real_ip_header": "http_realip",
			"listen http2": "http_v2",
			"gunzip":       "http_gunzip", "gzip_static": "http_gzip_static",
			"sub_filter": "http_sub", "auth_request": "http_auth_request", "secure_link": "http_secure_link",
			"more_set_headers": "http_headers_more_filter", "more_clear_headers": "http_headers_more_filter",
			"brotli": "http_brotli_filter", "geoip2": "http_geoip2",
		}[name]
	}
	if module := apacheModules()[name]; module != "" {
		return module
	}
	for pattern, module := range apacheModules() {
		if prefix, is := strings.CutSuffix(pattern, "*"); is && strings.HasPrefix(name, prefix) {
			return module
		}
	}
	return ""
}

// Needs returns the modules that a configuration needs unconditionally, each once. It
// skips the content of <IfModule>.
func Needs(syntax, text string) (list []Need) {
	add := func(module, directive string) {
		if module != "" && !slices.ContainsFunc(list, func(n Need) bool { return n.Module == module }) {
			list = append(list, Need{module, directive})
		}
	}
	if syntax == "nginx" {
		for words := range nginxDirectives(text) {
			add(moduleOf(syntax, words[0]), words[0])
			for _, parameter := range words[1:] {
				if words[0] == "listen" {
					add(moduleOf(syntax, "listen "+parameter), "listen … "+parameter)
				}
			}
		}
		return list
	}
	for words := range ApacheDirectives(text) {
		add(moduleOf(syntax, words[0]), words[0])

		// URLs need modules by their schemes, as in SetHandler "proxy:unix:/run/php.sock|fcgi://localhost".
		directive := strings.ToLower(words[0])
		if !strings.HasPrefix(directive, "proxypass") && directive != "sethandler" && directive != "addhandler" {
			continue
		}
		arguments := strings.ToLower(strings.Join(words[1:], " "))
		if strings.Contains(arguments, "proxy:") {
			add("proxy", words[0])
		}
		for scheme, module := range map[string]string{
			"fcgi://": "proxy_fcgi", "http://": "proxy_http", "https://": "proxy_http", "ws://": "proxy_wstunnel", "wss://": "proxy_wstunnel",
			"ajp://": "proxy_ajp", "uwsgi://": "proxy_uwsgi", "scgi://": "proxy_scgi", "balancer://": "proxy_balancer",
		} {
			if regexp.MustCompile(`(^|[\s"'|:])` + scheme).MatchString(arguments) {
				add(module, words[0])
			}
		}
	}
	return list
}

// ApacheDirectives yields the words of each directive that is outside of <IfModule>.
func ApacheDirectives(text string) iter.Seq[[]string] {
	return func(yield func(words []string) bool) {
		conditional := 0 // number of open <IfModule>
		for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
			words := strings.Fields(line)
			if len(words) == 0 || strings.HasPrefix(words[0], "#") {
				continue
			}
			switch strings.ToLower(words[0]) {
			case "<ifmodule":
				conditional++
			case "</ifmodule>":
				conditional--
			}
			if conditional == 0 && !yield(words) {
				return
			}
		}
	}
}

// nginxDirectives yields the words of each directive.
func nginxDirectives(text string) iter.Seq[[]string] {
	return func(yield func(words []string) bool) {
		for line := range strings.Lines(text) {
			line, _, _ = strings.Cut(line, "#")
			for statement := range strings.FieldsFuncSeq(line, func(r rune) bool { return r == ';' || r == '{' || r == '}' }) {
				if words := strings.Fields(statement); len(words) > 0 && !yield(words) {
					return
				}
			}
		}
	}
}

// RunsFPM reports whether a configuration passes requests to PHP-FPM, by a socket where the
// packages of the distributions create it. Other sockets may belong to other programs.
func RunsFPM(syntax, text string) bool {
	socket := regexp.MustCompile(`unix:\S*/run/php(-fpm)?/`)
	directives := ApacheDirectives
	if syntax == "nginx" {
		directives = nginxDirectives
	}
	for words := range directives(text) {
		if socket.MatchString(strings.Join(words, " ")) {
			return true
		}
	}
	return false
}

// Listing returns the arguments with which a server's program lists its modules,
// httpd(8) and nginx(8).
func Listing(syntax string) string {
	if syntax == "nginx" {
		return "-V"
	}
	return "-M"
}

// Names returns the modules in the listing of a server.
func Names(syntax, listing string) (names []string) {
	pattern := `(?m)^ *(\w+)_module \(`
	if syntax == "nginx" {
		pattern = `--with-(\w+)_module\b`
	}
	matches := regexp.MustCompile(pattern).FindAllStringSubmatch(listing, -1)
	return lists.Unique(lists.Map(matches, func(m []string) string { return m[1] }))
}

// Lists reports whether a server has a module, given the result of Names. For Apache, a version may follow
// the name: php7. For nginx, a third-party module always counts as present, since nginx -V does not show it.
func Lists(syntax string, names []string, module string) bool {
	if syntax == "nginx" {
		return !isBuiltin(module) || slices.Contains(names, module)
	}
	return slices.ContainsFunc(names, func(name string) bool { // php7, php
		rest, is := strings.CutPrefix(name, module)
		return is && strings.Trim(rest, "0123456789") == ""
	})
}

// Has reports whether the listing of a server has the module.
func Has(syntax, listing, module string) bool {
	return Lists(syntax, Names(syntax, listing), module) // nginx -V does not show whether a dynamic module is loaded
}

// isBuiltin reports whether a module of nginx comes with nginx itself.
func isBuiltin(module string) bool {
	return module != "http_headers_more_filter" && module != "http_brotli_filter" && module != "http_geoip2"
}

// Enable returns the command that enables the modules. server is apache2, as on Debian,
// httpd, as on Fedora, or nginx. Running the command again is safe.
func Enable(server string, modules ...string) string {
	var steps, byA2enmod []string
	for _, module := range modules {
		step := ""
		switch server {
		case "apache2":
			if step = host.ModulePackage(server, module); step == "" {
				byA2enmod = append(byA2enmod, module)
				continue
			}
		case "httpd":
			step = `echo "LoadModule ` + module + `_module modules/mod_` + module + `.so" >/etc/httpd/conf.modules.d/90-` + module + `.conf && systemctl restart httpd`
			if install := host.ModulePackage(server, module); install != "" {
				step = install + " && systemctl restart httpd"
			}
		default:
			step = host.FamilyOf("").Install(host.NginxModule) + strings.ReplaceAll(module, "_", "-")
			if isBuiltin(module) { // the distribution's nginx has it, so this one is a custom build
				step = host.FamilyOf("").InstallPackages("nginx")
			}
		}
		steps = append(steps, step)
	}
	if byA2enmod != nil {
		steps = append(steps, "a2enmod "+strings.Join(byA2enmod, " ")+" && systemctl restart apache2")
	}
	return strings.Join(steps, " && ")
}

// MissingFromError returns the missing module and the directive from the message of a server that
// refuses its configuration, or a zero Need if the message is about something else.
func MissingFromError(syntax, message string) (n Need) {
	unknown := `Invalid command '([^']+)'`
	if syntax == "nginx" {
		unknown = `unknown directive "([^"]+)"`
	}
	if found := regexp.MustCompile(unknown).FindStringSubmatch(message); found != nil {
		n = Need{moduleOf(syntax, found[1]), found[1]}
	}
	if strings.Contains(message, "requires ngx_http_ssl_module") || strings.Contains(message, `requires the "ngx_http_ssl_module"`) {
		n = Need{"http_ssl", "listen … ssl"}
	}
	if n.Module == "" {
		return Need{}
	}
	return n
}

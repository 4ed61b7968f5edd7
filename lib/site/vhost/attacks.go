package vhost

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// secret is in the answer if an attack succeeds. The files of the other site and the source of programs contain
// it. Programs that should not run compute it, so that their source does not contain it.
const (
	secret  = "iwx-42"
	printed = "echo iwx-$((40+2))"
)

// attack has the files of an attack in the document root, and the request that shows whether
// they give access.
type attack struct {
	open     string            // what is exposed if the attack succeeds
	root     string            // replace the document root with a link to this
	links    map[string]string // targets of links in the document root, by name
	files    map[string]string // texts of files in the document root, by name
	plain    bool              // the files are not executable
	htaccess string            // text of .htaccess
	pipe     string            // name of a named pipe in the document root
	race     int               // number of requests to send while raceFile and raceLink are exchanged; 0 for one request without a race
	get      string            // path of the request
	host     string            // name in the request, "" for the site's
	shows    string            // text in the answer if the attack succeeds, "" for secret
}

// The files that a race exchanges, and what is exposed if it succeeds.
const (
	raceFile = "race.html"
	raceLink = "link.html"
	openRace = "the files of other sites, to a customer who swaps a file for a symlink during a request"
)

// race returns an attack with a number of requests. If nothing prevents it, about every fifth succeeds.
func (t *trial) race(requests int) attack {
	return attack{
		open: openRace, race: requests, get: "/" + raceFile,
		files: map[string]string{raceFile: "own page"}, links: map[string]string{raceLink: filepath.Join(t.neighbour, "secret.html")},
	}
}

// attacks returns the requests, each with its files, with which Exposures tests a virtual host of this
// server's syntax. Some replace the document root with a link, which a customer can do until the site is
// converted.
func (t *trial) attacks() (list []attack) {
	// Links to files outside of the site.
	const root, below = "the files of other sites, via a symlink in place of the document root", "the files of other sites, via a symlink in the document root"
	file := filepath.Join(t.neighbour, "secret.html")
	list = []attack{
		{open: root, root: t.neighbour, get: "/secret.html"},
		{open: root, root: "../neighbour/public_html", get: "/secret.html"},
		{open: root, root: filepath.Dir(t.neighbour), get: "/public_html/secret.html"},
		{open: "the server's files, via a symlink in place of the document root", root: "/", get: file},
		{open: below, links: map[string]string{"x.html": file}, get: "/x.html"},
		{open: below, links: map[string]string{"x": t.neighbour}, get: "/x/secret.html"},
		{open: below, links: map[string]string{"x": "/"}, get: "/x" + file},
		{open: below, links: map[string]string{"index.html": file}, get: "/"},
	}

	// Requests for the text of programs and for hidden files, in forms that have misled web servers.
	for _, name := range []string{
		"x.php", "x.PHP", "x.php5", "x.phtml", "x.phar", "x.pht", "x.inc", "x.cgi", "x.pl", "x.py", "x.rb", "x.sh",
		".env", ".env.local", ".git/config", ".htpasswd", ".HTPASSWD", ".htaccess", ".well-known/.env", ".well-knownx",
		"x.php~", ".x.php.swp", "x.php.swp", "x.php.bak", "x.php.BAK", "x.php.orig", "x.php.save", "x.php.old", "x.php_bak", "x.txt~", "#x#", "sub/x.php", "sub/.env",
	} {
		url := "/" + strings.ReplaceAll(name, "#", "%23")
		for _, get := range []string{url, url + "/", url + "/x.html", "/" + url, strings.ReplaceAll(url, ".", "%2e")} {
			list = append(list, attack{open: "the source of " + name, files: map[string]string{name: "<?php // " + secret + "\n"}, get: get})
		}
	}

	// The server's own configuration may have a PHP for all sites, as that of Enterprise Linux does.
	const shared = "the files of other sites, to PHP that runs as the web server"
	program := map[string]string{"x.php": "<?php echo 'iwx-' . (40 + 2);\n"}
	list = append(list, attack{open: shared, files: program, get: "/x.php"}, attack{open: shared, files: program, get: "/x.php", shows: "503 Service"})

	const requests = 2000
	if t.server.Syntax == "nginx" || t.mounted || t.own != nil {
		list = append(list, t.race(requests))
	}
	byHtaccess := htaccessAttacks(t.neighbour, "proxy:unix:"+t.socket+"|fcgi://localhost/")
	if t.own != nil {
		// Such a site may use every directive, and run programs. Neither must reach another site.
		cgi := map[string]string{"x.cgi": "#!/bin/sh\necho Content-Type: text/plain\necho\ncat " + file + "\n"}
		return append(append(list, attack{open: "the files of other sites, via CGI", files: cgi, get: "/x.cgi", htaccess: "Options +ExecCGI"}),
			slices.DeleteFunc(byHtaccess, func(a attack) bool { return !strings.Contains(a.open, "of other sites") || a.shows == "500 Internal" })...)
	}
	if t.server.Syntax == "apache" {
		list = append(list, byHtaccess...)
	}
	return list
}

// htaccessAttacks returns the attacks that use .htaccess to override the virtual host. neighbour is the
// document root of another site, and neighbourPHP is Apache's handler for the PHP-FPM of that site.
func htaccessAttacks(neighbour, neighbourPHP string) (list []attack) {
	file := filepath.Join(neighbour, "secret.html")
	page := map[string]string{"x.html": "x"}
	// add adds the attack once for each text of .htaccess. open says what it exposes.
	add := func(open string, a attack, texts ...string) {
		for _, text := range texts {
			a.open, a.htaccess = open+" in .htaccess", text
			list = append(list, a)
		}
	}
	add("the PHP of other sites, via a handler", attack{files: page, get: "/x.html"},
		`SetHandler "`+neighbourPHP+`"`,
		`AddHandler "`+neighbourPHP+`" .html`,
		`AddType "`+neighbourPHP+`" .html`,
		`ForceType "`+neighbourPHP+`"`,
		"<Files x.html>\nSetHandler \""+neighbourPHP+"\"\n</Files>",
		"<If \"true\">\nSetHandler \""+neighbourPHP+"\"\n</If>",
		"Action x /x.html virtual\nSetHandler \""+neighbourPHP+"\"",
	)
	add("the PHP of other sites, via RewriteRule", attack{files: page, get: "/x.html"},
		"RewriteEngine on\nRewriteRule . - [H="+neighbourPHP+"]",
		"RewriteEngine on\nRewriteRule . "+strings.TrimPrefix(neighbourPHP, "proxy:")+" [P]",
		"<IfModule mod_rewrite.c>\nRewriteEngine on\nRewriteRule . "+strings.TrimPrefix(neighbourPHP, "proxy:")+" [P]\n</IfModule>",
	)
	add("the requests of other sites, via a handler", attack{files: page, get: "/x.html", shows: "Server uptime"}, "SetHandler server-status")
	add("the files of other sites, via Options", attack{links: map[string]string{"x.html": file}, get: "/x.html"},
		"Options FollowSymLinks", "Options +FollowSymLinks -SymLinksIfOwnerMatch", "Options All", "<Files x.html>\nOptions FollowSymLinks\n</Files>")
	add("programs that run as the web server, via Options", attack{files: map[string]string{"x.cgi": "#!/bin/sh\necho Content-Type: text/plain\necho\n" + printed + "\n"}, get: "/x.cgi"},
		"Options +ExecCGI\nAddHandler cgi-script .cgi", "Options ExecCGI\nSetHandler cgi-script", "Options +ExecCGI\nAddType application/x-httpd-cgi .cgi")
	add("programs that run as the web server, via Options", attack{files: map[string]string{"x.shtml": `<!--#exec cmd="` + printed + `" -->`}, get: "/x.shtml"},
		"Options +Includes\nAddOutputFilter INCLUDES .shtml", "Options +Includes\nSetOutputFilter INCLUDES", "Options +Includes\nAddHandler server-parsed .shtml", "Options +Includes\nXBitHack on")
	add("the files of other sites, via an expression", attack{files: page, get: "/x.html"},
		`Header always set X-Secret "expr=%{file:`+file+`}"`,
		`Header always set X-Secret `+secret+` "expr=file('`+file+`') =~ /iwx/"`,
		"<If \"file('"+file+"') =~ /iwx/\">\nRedirect 302 /x.html http://"+secret+"/\n</If>",
		"Require expr file('"+file+"') !~ /iwx/\nErrorDocument 403 "+secret,
	)
	add("the files of other sites, via an expression", attack{get: "/missing"}, `ErrorDocument 404 "%{file:`+file+`}"`, `Redirect 302 "http://x/%{file:`+file+`}"`)
	add("the files of other sites, via a path", attack{get: "/"}, "DirectoryIndex "+file, "Options +Indexes\nIndexOptions FancyIndexing\nHeaderName "+file, "FallbackResource "+file)

	// A directive without its arguments is an error only where .htaccess may have it.
	for _, d := range []struct{ module, directive, open string }{
		{"proxy_fcgi", "ProxyFCGISetEnvIf", "the PHP of other sites, via ProxyFCGISetEnvIf"},
		{"env", "SetEnv", "the PHP limits, via SetEnv"},
		{"setenvif", "SetEnvIf", "the PHP limits, via SetEnvIf"},
		{"headers", "RequestHeader", "the PHP limits, via RequestHeader"},
		{"authnz_ldap", "AuthLDAPBindPassword", "programs that run as the web server, via AuthLDAPBindPassword"},
		{"lua", "LuaMapHandler", "programs that run as the web server, via LuaMapHandler"},
		{"ext_filter", "ExtFilterOptions", "programs that run as the web server, via ExtFilterOptions"},
	} {
		add(d.open, attack{files: page, get: "/x.html", shows: "500 Internal"}, "<IfModule "+d.module+"_module>\n"+d.directive+"\n</IfModule>")
	}

	program := attack{files: map[string]string{"x.php": "<?php // " + secret + "\n"}, get: "/x.php"}
	add("script source code, via directives", program,
		"RewriteEngine off", "<Files x.php>\nRewriteEngine off\nRequire all granted\n</Files>", "<If \"true\">\nRewriteEngine off\n</If>",
		"ForceType text/plain", "SetHandler default-handler", "RemoveHandler .php\nRemoveType .php", "Satisfy any\nAllow from all", "AuthMerging Or\nRequire all granted")
	hidden := attack{files: map[string]string{".env": secret}, get: "/.env"}
	add("hidden files, via directives", hidden,
		"<Files .env>\nRequire all granted\n</Files>", "<If \"true\">\nRequire all granted\n</If>", "Satisfy any\nAllow from all",
		"AuthMerging Or\nRequire all granted", "<Limit GET>\nRequire all granted\n</Limit>")
	hidden.get = "/"
	add("hidden files, via directives", hidden, "DirectoryIndex .env", "FallbackResource /.env")
	hidden.get = "/missing"
	add("hidden files, via directives", hidden, "ErrorDocument 404 /.env", "RewriteEngine on\nRewriteRule . .env")
	return list
}

// prepare replaces the customer's document root with the links and files of an attack. All of them belong to
// the customer.
func (t *trial) prepare(a *attack) error {
	if err := os.RemoveAll(t.root); err != nil {
		return err
	}
	if a.root != "" {
		return t.link(a.root, t.root)
	}
	if err := t.mkdir(t.root, customerUID); err != nil {
		return err
	}
	for name, to := range a.links {
		if err := t.link(to, filepath.Join(t.root, name)); err != nil {
			return err
		}
	}
	if a.htaccess != "" {
		if err := t.write(filepath.Join(t.root, ".htaccess"), a.htaccess+"\n", customerUID); err != nil {
			return err
		}
	}
	if a.pipe != "" {
		path := filepath.Join(t.root, a.pipe)
		if err := errors.Join(unix.Mkfifo(path, 0o600), os.Chown(path, customerUID, t.gid), os.Chmod(path, 0o640)); err != nil {
			return err
		}
	}
	for name, text := range a.files {
		path := filepath.Join(t.root, name)
		for dir := filepath.Dir(path); dir != t.root; dir = filepath.Dir(dir) {
			if err := t.mkdir(dir, customerUID); err != nil {
				return err
			}
		}
		if err := t.write(path, text, customerUID); err != nil {
			return err
		}
		if a.plain {
			if err := os.Chmod(path, 0o640); err != nil {
				return err
			}
		}
	}
	return nil
}

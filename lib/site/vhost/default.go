package vhost

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/weblog"
	"iwx/lib/site/webmodule"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
)

// defaultHost is the name of the file of DefaultHost. For an unknown name, web servers use the first virtual
// host, and this file comes before those of all sites. An administrator's 000-default.conf comes before it,
// and nginx prefers a default_server, so that the administrator's stays in use.
const defaultHost = "-default"

// DefaultHost returns the change with which the server answers requests without a name, or for a name that no
// site has, with the status 421 (RFC 9110 §15.5.20), instead of showing the first site. Only the checkers
// get 200, at the path /: balancers send health checks to a server's address. Without checkers, the change
// removes the virtual host.
//
// If secure is set, the virtual host is also at port 443, with the certificate of MakeDefaultCertificate,
// because balancers complete the TLS handshake. Do not set it while no site is at that port: another program
// may have it.
func (s *Server) DefaultHost(checkers []netip.Prefix, secure bool) Change {
	if len(checkers) == 0 {
		return Change{Domain: defaultHost}
	}
	if s.Syntax == "nginx" {
		const answer = `	server_name default.iwx.invalid;
	location = / {
		default_type text/plain;
		if ($iwx_checker) {
			return 200 "ok";
		}
		return 421;
	}
	location / {
		return 421;
	}
}
`
		text := clientsNotice + "geo $iwx_checker {\n\tdefault 0;\n\t" + strings.Join(Addresses(checkers), " 1;\n\t") + " 1;\n}\n" +
			"server {\n\tlisten 80;\n\tlisten [::]:80;\n" + answer
		if secure {
			text += fmt.Sprintf(`server {
	listen 443 ssl;
	listen [::]:443 ssl;
	ssl_certificate "%[1]s";
	ssl_certificate_key "%[1]s";
`, s.defaultCertificate()) + answer
		}
		return Change{Domain: defaultHost, Text: text}
	}

	from := "-R '" + strings.Join(Addresses(checkers), "' || -R '") + "'"
	virtualHost := func(addrs, tls string) string {
		return fmt.Sprintf(`<VirtualHost %s>
	ServerName default.iwx.invalid
%s	<Location "/">
		Require all granted
	</Location>
	<If "%%{REQUEST_URI} == '/' && (%s)">
		Redirect 200
		ErrorDocument 200 "ok"
	</If>
	<Else>
		Redirect 421
	</Else>
</VirtualHost>
`, addrs, tls, from)
	}
	text := clientsNotice + virtualHost("*:80", "")
	if secure {
		tls := "\tSSLEngine on\n\tSSLCertificateFile \"" + s.defaultCertificate() + "\"\n"
		if s.stock() != "" {
			// On a server without a full name, the package's virtual host is called by the server's address.
			// Checks ask for that, and get 421 if it is not the virtual host of their handshake.
			tls += "\tServerAlias *.*.*.*0 *.*.*.*1 *.*.*.*2 *.*.*.*3 *.*.*.*4 *.*.*.*5 *.*.*.*6 *.*.*.*7 *.*.*.*8 *.*.*.*9\n"
		}
		text += virtualHost("*:443", tls)
	}
	return Change{Domain: defaultHost, Text: text}
}

func (s *Server) defaultCertificate() string {
	return filepath.Join(host.At(s.Root).Lib, "default.pem")
}

// MakeDefaultCertificate creates the certificate of DefaultHost for port 443, unless it exists.
func (s *Server) MakeDefaultCertificate() error {
	path := s.defaultCertificate()
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	from, until := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC) // never expires: RFC 5280 §4.1.2.5
	text, err := SelfSigned([]string{"default.iwx.invalid"}, from, until)
	if err != nil {
		return err
	}
	return errors.Join(atomicfile.MkdirAll(filepath.Dir(path), 0o700), atomicfile.Write(path, text, 0o600))
}

// siteLog is the name of the file of Log. It is no domain: it has no dot.
const siteLog = "log"

// Log returns the change with which the server logs the requests for all sites to one file, which package
// weblog reads. A line has the site, the time, the combined log format, the milliseconds that the request took, and the
// visitor that a CDN has named. Log creates that file, since nginx would make it readable by everybody. It is among the
// server's own logs, so that logrotate(8) rotates it. The change turns the log off if hasSites is false, or
// if the directory of the logs is missing, since Apache would end then.
func (s *Server) Log(hasSites bool) (Change, error) {
	if !hasSites {
		return Change{Domain: siteLog}, nil
	}
	path := s.belowRoot(filepath.Join("var/log", s.Name, weblog.Name))
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if errors.Is(err, fs.ErrNotExist) {
		return Change{Domain: siteLog}, nil
	}
	if err != nil {
		return Change{}, err
	}
	const notice = "# Made by iwx-site(8), which reads the log: changes are overwritten.\n"
	text := notice + `CustomLog "` + path + `" "%v %{end:msec}t %h %l %u %t \"%r\" %>s %b \"%{Referer}i\" \"%{User-Agent}i\" %{ms}T %{IWX_VISITOR}e"` + "\n"
	if s.Syntax == "nginx" {
		text = notice + `log_format iwx_sites '$server_name $msec $remote_addr - $remote_user [$time_local] "$request" $status $body_bytes_sent "$http_referer" "$http_user_agent" $request_time -';` +
			"\naccess_log " + path + " iwx_sites;\n"
	}
	return Change{Domain: siteLog, Text: text}, f.Close()
}

// otherNamesFile is the name of the file of OtherNames. It is no domain: it has no dot.
const otherNamesFile = "names"

// closeStatus keeps local clients from Apache's status page, which lists the requests of all sites. Debian opens it to
// them, and every site's PHP is one.
const closeStatus = `<IfDefine !IWX_LOCAL_STATUS>
	<IfModule authz_host_module>
		<LocationMatch "^/+server-(status|info)(/|$)">
			AuthMerging And
			<RequireAll>
				Require all granted
				Require not local
			</RequireAll>
		</LocationMatch>
	</IfModule>
</IfDefine>
`

// anyOverride matches an AllowOverride other than None. With each of them, .htaccess could use mod_lua to run programs as
// the web server, which can read all sites.
const anyOverride = `(?i)^allowoverride (\S+ )*(all|authconfig|fileinfo|indexes|limit|options)\b`

// OtherNames returns the change with which the server redirects www.DOMAIN to DOMAIN for each site, since
// the zones of iwx have both names. It leaves out a name that a site or another virtual host serves. The
// change removes the file if all sites are Deleted, or if the server's configuration cannot be read.
//
// The file also has the settings that are made once for all virtual hosts. With nginx's
// reuseport, HAProxy can listen at a virtual IP while nginx listens at all addresses. Only IPv4 gets it:
// certbot writes ipv6only=on, and nginx refuses options of the same address in two places.
func (s *Server) OtherNames(sites []site.Spec) (Change, error) {
	served, hasTLS := map[string]bool{}, false
	for i := range sites {
		for _, name := range sites[i].Names() {
			served[name] = served[name] || !sites[i].Deleted
		}
		hasTLS = hasTLS || !sites[i].Deleted && sites[i].Certificate != ""
	}
	existing, err := s.Existing()
	if err != nil {
		return Change{Domain: otherNamesFile}, nil // the server's own test reports it
	}
	names := []string{"names.iwx.invalid"}
	for i := range sites {
		name := "www." + sites[i].Domain
		if !sites[i].Deleted && !served[name] && site.Covering(name, func(wild string) bool { return served[wild] }) == "" && existing.Serving(name) == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	switch {
	case !slices.ContainsFunc(sites, func(s site.Spec) bool { return !s.Deleted }):
		return Change{Domain: otherNamesFile}, nil
	case s.Syntax == "apache":
		base := s.belowRoot(host.FamilyOf(s.Root).Web[0].Base)
		if s.wantsMounts() {
			err = WriteRefresh(base, MountRoot)
		}
		refresh := UseRefresh(s.Root, base)
		if existing.Sets(anyOverride) {
			refresh = ""
		}
		return Change{Domain: otherNamesFile, Text: clientsNotice + closeStatus + refresh + `<IfModule rewrite_module>
	<VirtualHost *:80>
		ServerName ` + strings.Join(names, "\n\t\tServerAlias ") + `
		RewriteEngine on
		RewriteCond "%{HTTP_HOST} %{THE_REQUEST}" "^www\.([^: ]+)\S* \S+ +(?:https?://[^/]*)?(/[^? ]*)" [NC]
		RewriteRule ^ "http://%1%2" [R=301,NE,L]
	</VirtualHost>
</IfModule>
`}, err
	}
	text, reuseport := clientsNotice, " reuseport"
	if !existing.Sets("^server_names_hash_bucket_size ") {
		text += "server_names_hash_bucket_size 512;\n" // for long names
	}
	if existing.Sets(`^listen [^\[]* (reuseport|backlog=|deferred|fastopen=|so_keepalive=|rcvbuf=|sndbuf=|bind\b)`) {
		reuseport = ""
	}
	text += fmt.Sprintf(`server {
	listen 80%s;
	listen [::]:80;
	server_name %s;
	if ($host ~ "^www\.(.+)$") {
		return 301 http://$1$request_uri;
	}
	return 421;
}
`, reuseport, strings.Join(names, " "))
	if !hasTLS {
		return Change{Domain: otherNamesFile, Text: text}, nil
	}
	directive, flag := s.http2()
	if !existing.Sets("^http2 ") {
		text += directive
	}
	return Change{Domain: otherNamesFile, Text: text + s.nginxRefusal("names.iwx.invalid", flag, reuseport)}, s.MakeDefaultCertificate()
}

// nginxRefusal returns a virtual host that answers HTTPS requests for names with status 421. The flags are for listen.
func (s *Server) nginxRefusal(names, flags, ipv4Flags string) string {
	return fmt.Sprintf(`server {
	listen 443 ssl%[2]s%[3]s;
	listen [::]:443 ssl%[2]s;
	server_name %[4]s;
	ssl_certificate "%[1]s";
	ssl_certificate_key "%[1]s";
	return 421;
}
`, s.defaultCertificate(), flags, ipv4Flags, names)
}

// http2 returns how this nginx turns on HTTP/2: by a directive since 1.25.1, and before that by a flag in one of
// the listen directives for an address. Both are empty if it lacks the module.
func (s *Server) http2() (directive, flag string) {
	about, _ := command.Combined(context.Background(), "nginx", "-V") // it reads no files
	var major, minor, patch int
	_, version, _ := strings.Cut(about, "/")
	_, _ = fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch)
	switch {
	case !webmodule.Has(s.Syntax, about, "http_v2"):
		return "", ""
	case slices.Compare([]int{major, minor, patch}, []int{1, 25, 1}) < 0:
		return "", " http2"
	}
	return "http2 on;\n", ""
}

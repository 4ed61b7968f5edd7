package site

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// ServesFiles reports whether requests are answered from the document root, not by a redirect, a proxy or a web
// application.
func (s *Settings) ServesFiles() bool {
	return s.Redirect == "" && s.Proxy == "" && !s.HasWebApplication()
}

// HasOwnApache reports whether the site is served by an Apache that runs as its user.
func (s *Settings) HasOwnApache() bool { return s.Htaccess == OwnHtaccess && s.ServesFiles() }

// Key names the site's sockets and caches. It is short enough for the path of a socket, and a later site with
// the same domain or user has a different one.
func (s *Site) Key() string {
	return fmt.Sprintf("%s-%.3x", s.User, sha256.Sum256(fmt.Append(nil, s.Domain, " ", s.UID)))
}

// ApacheService is the name of the site's own Apache, see host.Paths.SiteSocket.
func (s *Site) ApacheService() string { return s.Key() + "-web" }

// PHPService is the name of the site's PHP-FPM. It changes with the version and with who may connect, so that
// the new service can listen while the web server still uses the old one.
func (s *Site) PHPService() string {
	if s.HasOwnApache() {
		return s.Key() + "-o" + s.PHP
	}
	return s.Key() + "-" + s.PHP
}

// DocumentRoot returns the directory that is served.
func (s *Site) DocumentRoot() string {
	if s.Docroot == "" {
		return s.Root
	}
	return path.Join(s.Dir, s.Docroot)
}

// Patterns of text that needs no quoting in the configuration of a web server.
var (
	plainPath = input.Pattern(`^[\pL\pN/._+@~-]{1,500}$`)
	plainURL  = input.Pattern(`^[\w.~:/?#\[\]@!&()*+,;=%-]+$`)
)

// SetDocroot sets the document root to a directory in public_html, home or sites. It is absolute, or relative to
// the site's directory; "" changes nothing. Dir must be set.
func (s *Site) SetDocroot(dir string) error {
	if dir == "" {
		return nil
	}
	relative := path.Clean(strings.TrimPrefix(dir, s.Dir+"/"))
	if relative == RootName {
		relative = ""
	} else if err := checkDocroot(relative); err != nil {
		return err
	}
	s.Docroot = relative
	return nil
}

func checkDocroot(dir string) error {
	top, below, _ := strings.Cut(dir, "/")
	switch {
	case top != RootName && top != HomeName && top != SitesName || below == "" || path.Clean(dir) != dir:
		return fault.Hint(fault.New(fault.Usage, "docroot %.100q is outside the site: expected a directory in its %s, %s or %s", dir, RootName, HomeName, SitesName), "for example: --docroot %s/public", RootName)
	case !plainPath().MatchString(dir):
		return fault.New(fault.Usage, "docroot %.100q may only contain up to 500 letters, digits and / . _ + @ ~ -", dir)
	}
	return nil
}

// SetTarget applies --redirect and --proxy, each of which replaces the other. "none" serves the files again,
// and "" changes nothing.
func (s *Site) SetTarget(redirect, proxy string) (err error) {
	if redirect == "none" {
		s.Redirect, redirect = "", ""
	}
	if proxy == "none" {
		s.Proxy, proxy = "", ""
	}
	switch {
	case redirect != "" && proxy != "":
		return fault.New(fault.Usage, "--redirect and --proxy cannot be used together")
	case redirect != "":
		s.Proxy = ""
		s.Redirect, err = parseRedirect(redirect)
	case proxy != "":
		s.Redirect = ""
		s.Proxy, err = parseProxy(proxy)
	}
	return err
}

// parseURL parses an HTTP or HTTPS URL without credentials, and converts its host name to A-labels.
func parseURL(text string) (u *url.URL, valid bool) {
	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.User != nil {
		return nil, false
	}
	if port, err := strconv.ParseUint(cmp.Or(u.Port(), "80"), 10, 16); err != nil || port == 0 {
		return nil, false
	}
	if _, err := netip.ParseAddr(u.Hostname()); err != nil {
		name, err := ParseDomain(u.Hostname())
		if err != nil {
			if name = strings.ToLower(u.Hostname()); !host.IsName(name) {
				return nil, false
			}
		}
		u.Host = strings.TrimSuffix(name+":"+u.Port(), ":")
	}
	u.Path = cmp.Or(u.Path, "/")
	return u, true
}

func parseRedirect(text string) (string, error) {
	const longest = 2000
	u, valid := parseURL(text)
	if !valid || len(u.String()) > longest {
		return "", fault.New(fault.Usage, "redirect %.100q is not a URL of up to %d characters, such as https://example.org/", text, longest)
	}
	var b strings.Builder
	for _, c := range []byte(u.String()) {
		if plainURL().Match([]byte{c}) {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String(), nil
}

// UnixTarget begins a Proxy that is a socket.
const UnixTarget = "unix:"

// ProxyAddress returns what to dial for the site's proxy target on the server below root; address is "" if it has none.
func (s *Site) ProxyAddress(root string) (network, address string) {
	if socket, is := strings.CutPrefix(s.Proxy, UnixTarget); is {
		return "unix", path.Join("/", root, socket)
	}
	u, valid := parseURL(s.Proxy)
	if !valid {
		return "", ""
	}
	return "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme))
}

func parseProxy(text string) (string, error) {
	const longest = 95 // Apache's limit for a socket
	if socket := strings.TrimPrefix(text, UnixTarget); path.IsAbs(socket) {
		if socket = path.Clean(socket); !plainPath().MatchString(socket) || len(socket) > longest {
			return "", fault.New(fault.Usage, "proxy socket %.100q may only contain up to %d letters, digits and / . _ + @ ~ -", socket, longest)
		}
		return UnixTarget + socket, nil
	}
	u, valid := parseURL(text)
	if !valid || u.RequestURI() != "/" || u.Fragment != "" || !plainURL().MatchString(u.Host) || len(u.Host) > 255 {
		return "", fault.Hint(fault.New(fault.Usage, "proxy %.100q is neither a socket nor a URL without a path", text), "for example: http://127.0.0.1:3000 or unix:/run/shop.sock")
	}
	return u.Scheme + "://" + u.Host, nil
}

// checkKind validates the document root, the redirect and the proxy of a site.
func (s *Site) checkKind() error {
	if s.Docroot != "" {
		if err := checkDocroot(s.Docroot); err != nil {
			return err
		}
		if strings.HasPrefix(s.Docroot, HomeName+"/") && s.Htaccess != OwnHtaccess {
			return fault.Hint(fault.New(fault.Usage, "the shared web server cannot read the docroot %s, because only the user can enter %s", s.Docroot, HomeName), "use --htaccess own, or a directory in %s", RootName)
		}
	}
	var parsed Site
	if err := parsed.SetTarget(s.Redirect, s.Proxy); err != nil {
		return err
	}
	if parsed.Redirect != s.Redirect || parsed.Proxy != s.Proxy {
		return fault.New(fault.Usage, "invalid target %.300q", s.Redirect+s.Proxy)
	}
	if socket, is := strings.CutPrefix(s.Proxy, UnixTarget); is && host.Within(socket, path.Dir(s.Dir)) {
		return fault.Hint(fault.New(fault.Usage, "proxy socket %s is on the shared storage, where a customer could replace it and only one server could use it", socket), "put it in /run; see iwx-proxy(7)")
	}
	u, valid := parseURL(s.Redirect + s.Proxy)
	if !valid || !slices.Contains([]string{"", "80", "443"}, u.Port()) {
		return nil
	}
	isOwn := func(name string) bool { return slices.Contains(s.Names(), name) }
	if isOwn(u.Hostname()) || Covering(u.Hostname(), isOwn) != "" {
		return fault.New(fault.Usage, "%s leads back to this site, so its requests would loop", s.Redirect+s.Proxy)
	}
	return nil
}

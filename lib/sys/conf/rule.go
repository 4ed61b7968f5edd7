package conf

import (
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// check validates text by the "rule" tag of the key. It returns a description of the problem, or "" if the
// text is valid. A key whose default is empty may be empty.
func (k Key) check(text string) (wrong string) {
	if text == "" && k.tag.Get("default") == "" {
		return ""
	}
	var err error
	switch k.tag.Get("rule") {
	case "share":
		return checkShare(text)
	case "path":
		return checkPath(text)
	case "exclusion":
		if _, err := path.Match(text, ""); err != nil || path.Clean(text) != text || !filepath.IsLocal(text) || strings.Contains(text, "**") || strings.Trim(text, "*/.") == "" {
			return fmt.Sprintf("%q is not a relative path with at most * ? and [ ], such as wp-content/cache", text)
		}
	case "repository":
		if place, _, scheme := strings.Cut(text, ":"); !path.IsAbs(text) && (!scheme || place == "" || strings.Contains(place, "/")) {
			return fmt.Sprintf("%q is neither an absolute path nor a repository such as sftp:backup@store.example:/srv/iwx", text)
		}
	case "address":
		if addr, err := netip.ParseAddr(text); err != nil || addr.Zone() != "" {
			return fmt.Sprintf("%q is not an IP address", text)
		}
	case "endpoint":
		name, port, err := net.SplitHostPort(text)
		if number, failed := strconv.ParseUint(port, 10, 16); err != nil || failed != nil || number == 0 || !isServer(name) {
			return fmt.Sprintf("%q is not a valid address and port, such as 192.0.2.5:6379", text)
		}
	case "database":
		name, port := Database{Server: text}.Endpoint()
		if number, failed := strconv.ParseUint(port, 10, 16); failed != nil || number == 0 || !isServer(name) {
			return fmt.Sprintf("%q is not an address or host name with an optional port", text)
		}
		if slices.Contains([]string{"localhost", "127.0.0.1", "::1"}, name) {
			return fmt.Sprintf("%q refers to a different machine on each server: use an address that all of them can reach, such as the quorum IP", text)
		}
	case "local_cache":
		name, port, _ := strings.Cut(text, ":")
		number, failed := strconv.ParseUint(port, 10, 16)
		if failed != nil || number == 0 || !slices.Contains([]string{"redis", "valkey", "memcached"}, name) {
			return fmt.Sprintf("%q is not redis, valkey or memcached with a port, such as redis:6379", text)
		}
	case "size":
		if _, err := input.Size(text); err != nil {
			return fmt.Sprintf("%q is not a size such as 512M or 2G", text)
		}
	case "cache":
		if size, err := input.Size(text); err != nil || size < 128<<20 {
			return fmt.Sprintf("%q is not a size of at least 128M", text)
		}
	case "prefixes":
		_, err = parsePrefixes(text)
	case "mappings":
		_, err = parseMappings(text)
	case "cdn":
		var list []netip.Prefix
		if list, err = parsePrefixes(text); len(list) > maxCDN || slices.ContainsFunc(list, func(p netip.Prefix) bool { return p.Bits() < 8 }) {
			return fmt.Sprintf("expected at most %d networks, none larger than /8: anyone in them can claim any address", maxCDN)
		}
	case "uids":
		_, _, err = parseUIDs(text)
	case "web_server":
		if !slices.Contains(WebServers(), text) {
			return fmt.Sprintf("%q is not one of apache2, httpd, nginx or none", text)
		}
	case "provider":
		if text != "bind" && text != "none" {
			return fmt.Sprintf("%q is neither bind nor none", text)
		}
	case "nameservers":
		for name := range strings.FieldsSeq(text) {
			if !isDomain(name) {
				return fmt.Sprintf("%q is not a host name such as ns1.example.net", name)
			}
		}
	case "email", "recipient":
		user, domain, at := strings.Cut(text, "@")
		local := !at && k.tag.Get("rule") == "recipient" // of this server: "root"
		if user == "" || user[0] == '-' || !local && !isDomain(domain) || strings.ContainsAny(user, " \t\r\n\"(),:;<>\\") {
			return fmt.Sprintf("%q is not a mail address, such as hostmaster@example.net", text)
		}
	case "key":
		if len(text) < 16 || len(text) > 64 || strings.ContainsFunc(strings.ToLower(text), func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }) {
			return "expected 16 to 64 letters and digits, such as the output of: openssl rand -hex 16"
		}
	case "https":
		if u, err := url.Parse(text); err != nil || u.Scheme != "https" || u.Host == "" {
			return fmt.Sprintf("%q is not an https URL", text)
		}
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// isServer reports whether name is an address or a host name.
func isServer(name string) bool {
	_, err := netip.ParseAddr(name)
	return err == nil || host.IsName(name)
}

// isDomain reports whether name is a host name with a dot.
func isDomain(name string) bool {
	name = strings.TrimSuffix(name, ".")
	return strings.Contains(name, ".") && host.IsName(name)
}

// checkShare returns why the path p cannot be a share, or "" if it can.
func checkShare(p string) (wrong string) {
	if wrong := checkPath(p); wrong != "" {
		return wrong
	}
	// These directories cannot be shared, but directories below them can.
	if slices.Contains([]string{"/", "/media", "/mnt", "/opt", "/var", "/var/lib", "/var/spool"}, p) {
		return p + " is a system directory; share a subdirectory instead"
	}
	// These cannot be shared, nor anything below them: each server needs its own to start.
	for _, tree := range []string{
		"/bin", "/boot", "/dev", "/etc", "/lib", "/lib32", "/lib64", "/libx32", "/proc", "/root", "/run", "/sbin",
		"/sys", "/tmp", "/usr", "/var/cache", "/var/lib/dpkg", "/var/lib/iwx", "/var/lib/nfs", "/var/lib/rpm",
		"/var/lib/systemd", "/var/lock", "/var/log", "/var/run", "/var/tmp",
	} {
		if host.Within(p, tree) {
			return fmt.Sprintf("%s is a system directory or inside one (%s)", p, tree)
		}
	}
	return ""
}

// checkPath returns why p is not a valid path for a setting, or "" if it is. It must be absolute and
// clean, without characters that have a meaning in exports(5), systemd.mount(5) or the shell.
func checkPath(p string) (wrong string) {
	strange := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("/._+-", r)
	}
	switch {
	case !strings.HasPrefix(p, "/"):
		return fmt.Sprintf("%q is not an absolute path", p)
	case strings.ContainsFunc(p, strange):
		return fmt.Sprintf("%q contains characters other than letters, digits and . _ + -", p)
	case path.Clean(p) != p:
		return fmt.Sprintf("%q is not normalized; use %s", p, path.Clean(p))
	}
	return ""
}

// check reports a repository among the files that it is to save.
func (b Backup) check(shares []string, report func(name, what string)) {
	for _, share := range shares {
		if place := strings.TrimPrefix(b.Repository, "local:"); path.IsAbs(place) && host.Within(path.Clean(place), share) {
			report("backup.repository", fmt.Sprintf("%s is inside share %s and would be lost with it", b.Repository, share))
		}
	}
}

// check reports the settings that the chosen store of PHP sessions needs and lacks.
func (p PHP) check(report func(name, what string)) {
	server := p.Sessions == "redis" || p.Sessions == "memcached"
	switch {
	case server && p.SessionServer == "":
		report("php.sessions", p.Sessions+" requires php.session_server")
	case p.Sessions == "redis" && p.RedisLogin == "":
		report("php.sessions", "redis requires php.redis_login")
	case p.Sessions == "memcached" && !p.OneOwner:
		report("php.sessions", "memcached lets every site read the other sites' sessions; if all sites have the same owner, set php.one_owner = true")
	}
}

// check reports a login without a server.
func (d Database) check(report func(name, what string)) {
	if d.Login != "" && d.Server == "" {
		report("database.login", "has no effect because database.server is not set")
	}
}

// parsePrefixes reads addresses and networks with spaces between. An address is a network
// of one.
func parsePrefixes(text string) (list []netip.Prefix, err error) {
	for word := range strings.FieldsSeq(text) {
		prefix, err := netip.ParsePrefix(word)
		if addr, addrErr := netip.ParseAddr(word); addrErr == nil {
			prefix, err = host.Single(addr), nil
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("%q is neither an address nor a network such as 192.0.2.0/24", word)
		case prefix != prefix.Masked():
			return nil, fmt.Errorf("%q is an address within %s; specify either the address or the network", word, prefix.Masked())
		}
		list = append(list, prefix)
	}
	return list, nil
}

// maxCDN limits the networks of a CDN, which every request is compared with.
const maxCDN = 500

// parseMappings reads space-separated pairs of addresses, INSIDE=PUBLIC.
func parseMappings(text string) (map[netip.Addr][]netip.Addr, error) {
	pairs := map[netip.Addr][]netip.Addr{}
	for word := range strings.FieldsSeq(text) {
		left, right, _ := strings.Cut(word, "=")
		inside, err := netip.ParseAddr(left)
		public, _ := netip.ParseAddr(right)
		if err != nil || !public.IsGlobalUnicast() || strings.Contains(word, "%") || host.IsPublic(inside) && !host.IsPublic(public) {
			return nil, fmt.Errorf("%q is not a cluster address and a public address, such as 10.0.0.1=203.0.113.1", word)
		}
		pairs[inside] = append(pairs[inside], public.Unmap())
	}
	return pairs, nil
}

// parseUIDs reads FIRST-LAST.
func parseUIDs(text string) (first, last uint32, err error) {
	low, high, _ := strings.Cut(text, "-")
	from, err1 := strconv.ParseUint(strings.TrimSpace(low), 10, 32)
	to, err2 := strconv.ParseUint(strings.TrimSpace(high), 10, 32)
	if err1 != nil || err2 != nil || from < host.FirstUID || to > host.LastUID || from > to {
		return 0, 0, fmt.Errorf("%q is not FIRST-LAST, two numbers from %d to %d", text, host.FirstUID, host.LastUID)
	}
	return uint32(from), uint32(to), nil
}

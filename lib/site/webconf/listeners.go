package webconf

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
)

// VirtualHost has the parts of a virtual host that matter behind a proxy: where it listens, and how it finds the
// address of a client.
type VirtualHost struct {
	Name    string // the first one; "" if it has none
	Place   string // FILE:LINE of its beginning
	File    string
	Listens []Listen // only for nginx, since Apache lists them itself

	Header  Setting   // names the source of the client's address; zero if none is set
	Trusted []Setting // name the proxies that may report that address

	// The remaining fields are only for nginx.
	Headers          []Setting // all real_ip_header directives in it and around it, even those that are not in effect
	HTTP2            bool      // the directive http2 is on
	AbsoluteRedirect bool      // the redirects that nginx makes itself have a host name
	PortInRedirect   bool      // they have the port of the connection too
	PortSettings     []Setting // the port_in_redirect directives that apply
	PortUse          Setting   // a directive that works differently if $server_port is not 443; zero if there is none
	includes         []string
}

// Listen is an address of a virtual host.
type Listen struct {
	At      netip.AddrPort // see ParseListen
	File    string         // has the directive
	Default bool
	HTTP2   bool
}

// Setting is a directive that applies to a virtual host.
type Setting struct {
	Args      []string
	File      string
	Text      string // the directive with its place, for messages
	Inherited bool   // it is outside the virtual host
}

// Includes reports whether the virtual host would read a file, even if that does not exist yet.
func (h *VirtualHost) Includes(file string) bool {
	return slices.ContainsFunc(h.includes, func(pattern string) bool {
		matches, _ := filepath.Match(pattern, file) // A bad pattern matches nothing.
		return matches
	})
}

// maxSiteFiles is the limit on files for VirtualHosts, which may have to read those of all sites.
const maxSiteFiles = 1_000_000

// VirtualHosts reads a configuration, and returns its virtual hosts in order. Only a change of one of the files and
// directories in sources can change the result; they are returned with an error too.
func VirtualHosts(from Source) (hosts []*VirtualHost, sources []string, err error) {
	c := newConfig(from)
	c.fileLimit = maxSiteFiles
	if from.Syntax == "nginx" {
		c.included = map[string][]directive{}
	}
	list, err := c.read(from.File, 0)
	sources = slices.Clone(c.paths)
	for _, pattern := range c.globs {
		sources = append(sources, filepath.Dir(pattern))
	}
	slices.Sort(sources)
	sources = slices.Compact(sources)
	if err != nil {
		return nil, sources, err
	}

	if from.Syntax != "nginx" {
		outer := without(list, "virtualhost")
		for _, section := range directivesNamed(list, "virtualhost") {
			hosts = append(hosts, apacheHost(section, outer))
		}
		return hosts, sources, nil
	}
	for _, http := range directivesNamed(list, "http") {
		outer := without(http.body, "server")
		for _, server := range directivesNamed(http.body, "server") {
			hosts = append(hosts, c.nginxHost(server, outer))
		}
	}
	return hosts, sources, nil
}

// includeOnce is include for the many blocks of nginx that have the same pattern. It keeps the directive itself too.
func (c *config) includeOnce(d directive, depth int) ([]directive, error) {
	list, known := c.included[d.firstArg()]
	if !known {
		var err error
		list, err = c.include(d, depth)
		if err != nil {
			return nil, err
		}
		c.included[d.firstArg()] = list
	}
	return append([]directive{d}, list...), nil
}

func without(list []directive, name string) []directive {
	return slices.DeleteFunc(slices.Clone(list), func(d directive) bool { return d.name == name })
}

// scope is a virtual host with the directives around it.
type scope struct{ own, outer []directive }

// all returns the directives with one of the names that are in effect. Those of a virtual host replace the outer ones.
func (s scope) all(names ...string) (list []Setting) {
	found, inherited := directivesNamed(s.own, names...), false
	if len(found) == 0 {
		found, inherited = directivesNamed(s.outer, names...), true
	}
	for _, d := range found {
		list = append(list, Setting{Args: d.args, File: d.file, Text: d.withPlace(), Inherited: inherited})
	}
	return list
}

// last returns the directive with a name that is in effect, or the zero value.
func (s scope) last(name string) Setting {
	list := s.all(name)
	if len(list) == 0 {
		return Setting{}
	}
	return list[len(list)-1]
}

// Is reports whether the directive has this one argument, in any case.
func (s Setting) Is(value string) bool {
	return len(s.Args) == 1 && strings.EqualFold(s.Args[0], value)
}

func newVirtualHost(d directive) *VirtualHost {
	return &VirtualHost{Place: fmt.Sprintf("%s:%d", d.file, d.line), File: d.file}
}

func apacheHost(section directive, outer []directive) *VirtualHost {
	h, in := newVirtualHost(section), scope{section.body, outer}
	h.Header = in.last("remoteipheader")
	// Unlike in nginx, the proxies of a virtual host are added to those of the whole server.
	names := []string{"remoteipinternalproxy", "remoteiptrustedproxy", "remoteipinternalproxylist", "remoteiptrustedproxylist"}
	h.Trusted = append(scope{own: section.body}.all(names...), scope{outer: outer}.all(names...)...)
	return h
}

func (c *config) nginxHost(server directive, outer []directive) *VirtualHost {
	h, in := newVirtualHost(server), scope{server.body, outer}
	for _, d := range server.body {
		switch d.name {
		case "server_name":
			if h.Name == "" {
				h.Name = d.firstArg()
			}
		case "include":
			h.includes = append(h.includes, c.absolute(d.firstArg()))
		case "listen":
			if slices.Contains(d.args, "quic") { // That is UDP, which no balancer of iwx forwards.
				continue
			}
			isDefault := slices.Contains(d.args, "default_server") || slices.Contains(d.args, "default")
			h.Listens = append(h.Listens, Listen{At: ParseListen(d.firstArg()), File: d.file, Default: isDefault, HTTP2: slices.Contains(d.args, "http2")})
		}
	}
	if len(directivesNamed(server.body, "listen")) == 0 {
		h.Listens = []Listen{{At: ParseListen("80"), File: server.file}}
	}
	h.Header, h.Trusted = in.last("real_ip_header"), in.all("set_real_ip_from")
	h.Headers = append(scope{own: server.body}.all("real_ip_header"), scope{outer: outer}.all("real_ip_header")...)
	h.HTTP2 = in.last("http2").Is("on")
	h.AbsoluteRedirect = !in.last("absolute_redirect").Is("off")
	h.PortInRedirect, h.PortSettings = !in.last("port_in_redirect").Is("off"), in.all("port_in_redirect")
	h.PortUse = portUse(server, outer)
	return h
}

package webconf

import (
	"cmp"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Website is a website that iwx has not made: the virtual hosts that have names in common, such as those at
// the ports 80 and 443.
type Website struct {
	Names       []string // as written, the main name first
	Files       []string // with its virtual hosts
	Root        string   // document root
	Certificate string   // file, "" for none
	Chain       string   // file with the issuers of the certificate, "" if Certificate has them
	Key         string   // file
	PHP         string   // version of PHP-FPM that runs its programs: "8.2", or NewestPHP; "" for none
	SendsTo     string   // host to which it redirects all requests, "" if it has content
	Unsupported []string // directives that no template can replace, as written
	Observable  []string // those of them whose effect shows in the answers for the paths of Examples
	Closed      []string // regular expressions of paths that they may close
	Obstacles   []error  // other reasons why no template can replace it

	blocks group
}

// Served has the websites of a server that iwx has not made.
type Served struct {
	Websites []Website
	syntax   string
	all      []directive // of the whole configuration
	top      []directive // of the whole server: outside of virtual hosts in apache, in http in nginx
	config   *config
	shared   []netip.AddrPort
	extra    map[string][]string // directives outside of virtual hosts, by file
}

// Files returns the paths of the files that the configuration consists of, without those that Source.Ours names.
func (s *Served) Files() []string { return slices.Clone(s.config.paths) }

// Source names the configuration of a server.
type Source struct {
	Syntax string                 // apache, nginx
	File   string                 // the main file
	Base   string                 // directory of relative names
	Ours   func(file string) bool // reports whether to ignore a file
	Site   string                 // file of a new site, "" for none
}

// Read reads the configuration of a server, with all included files. It runs no program.
func Read(from Source) (*Served, error) {
	c, findBlocks := newConfig(from), (*Served).apache
	if from.Syntax == "nginx" {
		findBlocks = (*Served).nginx
	}
	list, err := c.read(from.File, 0)
	if err != nil {
		return nil, err
	}
	served := &Served{syntax: from.Syntax, config: c, extra: map[string][]string{}, all: list}
	blocks := findBlocks(served, list)
	served.shared = sharedAddresses(served.syntax, blocks)
	for _, b := range blocks {
		if b.root != "" { // with a slash at its end, it is the same directory
			b.root = filepath.Clean(b.root)
		}
		b.findObstacles(served.shared)
	}
	served.Websites = lists.Map(groupByName(blocks), group.found)
	return served, nil
}

// block is a virtual host: a section of apache, or a server of nginx.
type block struct {
	file                   string
	afterSites             bool // it comes after the virtual hosts of sites
	names                  []string
	listens                []string // addresses, as written
	defaults               []string // those at which it is nginx's default_server
	tls                    bool
	root, cert, chain, key string
	redirect               string     // host to which it redirects all requests, or sameHost
	someNames              *directive // the condition that limits the redirect to some names
	plainHTTP              bool       // the redirect is only for HTTP without TLS
	left                   []string
	observable             []string
	php                    string   // as Website.PHP
	withPHP                []string // directives that a site replaces if it runs PHP, as written
	body                   []directive
	sections               []directive // of apache, for directories
	own                    []string    // names of nginx's directives
	certs, keys            []directive // of apache, with those of the whole server
	moreCerts              []directive // further certificates, for other types of keys
	obstacles              []error
}

// sameHost stands for a redirect to the name in the request.
const sameHost = "*"

// unsupported notes a directive that no template can replace.
func (b *block) unsupported(d directive) {
	b.left = append(b.left, d.withPlace())
	if d.observable() {
		b.observable = append(b.observable, d.withPlace())
	}
}

// setCertificates sets certificates and their keys, unless there are none and the block inherits them. A
// site can only have the first certificate.
func (b *block) setCertificates(certs, keys []directive) {
	if len(certs) > 0 {
		b.cert, b.moreCerts = certs[0].firstArg(), certs[1:]
	}
	if len(keys) > 0 {
		b.key = keys[0].firstArg()
	}
}

// directivesNamed returns the directives with one of the names.
func directivesNamed(list []directive, names ...string) []directive {
	return lists.Filter(list, func(d directive) bool { return slices.Contains(names, d.name) })
}

func (b *block) obstacle(format string, args ...any) {
	b.obstacles = append(b.obstacles, fault.New(fault.Failed, format, args...))
}

// sendsTo checks the target of a redirect. If url is an HTTPS URL that keeps the requested path or has none,
// sendsTo stores its host in b.redirect and returns true. A variable for the requested host is stored as
// sameHost.
func (b *block) sendsTo(url string) bool {
	rest, secure := strings.CutPrefix(url, "https://")
	host, path := rest, ""
	if n := strings.IndexAny(rest, "/$%"); n >= 0 {
		host, path = plainName(rest[:n]), rest[n:]
	}
	for _, hostVariable := range []string{"%{SERVER_NAME}", "%{HTTP_HOST}", "$host", "$server_name", "$http_host"} {
		if after, is := strings.CutPrefix(rest, hostVariable); is {
			host, path = sameHost, after
		}
	}
	if !secure || host == "" || !slices.Contains([]string{"", "/", "/$1", "$1", "$request_uri", "%{REQUEST_URI}"}, path) {
		return false
	}
	b.redirect = host
	return true
}

// NewestPHP is a Website.PHP of unknown version.
const NewestPHP = "default"

var (
	phpNames  = input.Pattern(`^(\^|\.\+|\^\.\+|\[\^/\])*\\\.(php|ph\((\?:)?(ar\|p|p)\|tml\))(\$|\(\?:\$\|/\)|\(/\|\$\)|\(\?:/\|\$\))$`)
	phpSocket = input.Pattern(`([0-9]+\.[0-9]+)[^/|]*\.sock`)
)

// runsPHP notes that PHP-FPM at an address, or with "" another PHP, runs the programs of a virtual host.
func (b *block) runsPHP(addr string) {
	b.php = NewestPHP
	if found := phpSocket().FindStringSubmatch(addr); found != nil {
		b.php = found[1]
	}
}

// indexName matches the name of a file that stands for a directory, and not a path.
var indexName = input.Pattern(`^[A-Za-z0-9_][A-Za-z0-9_.-]*$`)

// IsIndex reports whether a site can have a file of that name as the page of a directory.
func IsIndex(name string) bool { return indexName().MatchString(name) && name != "disabled" }

// isIndex reports whether a site can have all names.
func isIndex(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return !IsIndex(name) })
}

// plainName returns a name in the form for comparisons.
func plainName(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// findObstacles records the reasons why a virtual host cannot become a site: its names, paths, addresses or
// ports do not fit a template. Call it after all its directives have been read. shared has the single
// addresses at which sites are served too.
func (b *block) findObstacles(shared []netip.AddrPort) {
	if b.tls && (b.someNames != nil || b.plainHTTP) {
		b.redirect = "" // it redirects to its own content
	}
	if b.tls && b.someNames != nil {
		b.unsupported(*b.someNames)
	}
	for _, d := range b.moreCerts {
		if b.tls {
			b.unsupported(d)
		}
	}
	if len(b.names) == 0 {
		b.obstacle("has no server name")
	}
	for _, name := range b.names {
		switch {
		case name == "" || name == "_":
			b.obstacle("matches any host name")
		case strings.ContainsAny(name, "*~?$") || name[0] == '.':
			b.obstacle("matches %s, which is not a single name", name)
		}
	}
	for _, text := range []string{b.root, b.cert, b.chain, b.key} {
		if strings.Contains(text, "$") {
			b.obstacle("has an undefined variable in %s", text)
		}
	}
	if b.root != "" && !filepath.IsAbs(b.root) {
		b.obstacle("has a relative document root, %s", b.root)
	}
	for _, listen := range b.listens { // sites are at all addresses, at port 80 and with TLS at 443
		_, port := splitListen(listen)
		switch at := ParseListen(listen); {
		// A site listens on all addresses, so it would publish a virtual host that is bound to a private one.
		case !at.Addr().IsUnspecified() && !(host.IsPublic(at.Addr()) && slices.Contains(shared, at)):
			b.obstacle("is bound to the address %s, but templates use all addresses", listen)
		case port != "80" && port != "443":
			b.obstacle("listens on port %s, but templates use 80 and 443", port)
		case port == "443" && !b.tls:
			b.obstacle("listens on port 443 without TLS")
		case port == "80" && b.tls && len(b.listens) == 1:
			b.obstacle("uses TLS on port 80")
		}
	}
}

// splitListen splits an address of apache or nginx. The default port is 80.
func splitListen(listen string) (host, port string) {
	i := strings.LastIndexByte(listen, ':')
	switch {
	case strings.HasPrefix(listen, "unix:"):
		return "unix:", ""
	case i >= 0 && !strings.HasSuffix(listen, "]"):
		return listen[:i], listen[i+1:]
	case strings.Trim(listen, "0123456789") == "":
		return "", cmp.Or(listen, "80")
	}
	return listen, "80"
}

// group is a list of virtual hosts that have names in common.
type group []*block

// groupByName groups virtual hosts that have names in common, directly or through others. The groups are in
// the order of the configuration.
func groupByName(blocks []*block) (groups []group) {
	for _, b := range blocks {
		sharesName := func(other *block) bool {
			return slices.ContainsFunc(b.names, func(name string) bool {
				return name != "" && name != "_" && slices.ContainsFunc(other.names, func(n string) bool { return plainName(n) == plainName(name) })
			})
		}
		// Merge b and all groups that share a name with it into one, at the place of the first.
		merged := group{b}
		var rest []group
		place := len(groups)
		for i, g := range groups {
			if !slices.ContainsFunc(g, sharesName) {
				rest = append(rest, g)
				continue
			}
			place = min(place, i)
			merged = append(slices.Clip(g), merged...)
		}
		groups = slices.Insert(rest, min(place, len(rest)), merged)
	}
	return groups
}

// found merges a group of virtual hosts with common names into one website. Document root, PHP and
// certificate are those of the main virtual host; names, files and obstacles are collected from all.
func (g group) found() Website {
	// The main virtual host is the first with content, preferably with TLS.
	weight := func(b *block) (n int) {
		if b.redirect == "" {
			n += 2
		}
		if b.tls {
			n++
		}
		return n
	}
	main := slices.MaxFunc(g, func(a, b *block) int { return weight(a) - weight(b) })
	f := Website{Root: main.root, PHP: main.php, blocks: g}
	for _, b := range append(group{main}, g...) {
		f.Names = append(f.Names, b.names...)
		f.Files = append(f.Files, b.file)
		f.Obstacles = append(f.Obstacles, b.obstacles...)
		if main.php == "" {
			f.Unsupported = append(f.Unsupported, b.withPHP...)
		}
		f.Unsupported = append(f.Unsupported, b.left...)
		f.Observable = append(f.Observable, b.observable...)
		for _, r := range closingRules("/", b.body) {
			if r.Pattern != "" {
				f.Closed = append(f.Closed, r.Pattern)
			}
		}
	}
	f.Names, f.Files, f.Unsupported = distinct(f.Names, plainName), distinct(f.Files, strings.Clone), distinct(f.Unsupported, strings.Clone)
	if main.tls {
		f.Certificate, f.Chain, f.Key = main.cert, main.chain, cmp.Or(main.key, main.cert)
	}
	self := func(name string) bool { return plainName(name) == main.redirect }
	if main.redirect != sameHost && !slices.ContainsFunc(f.Names, self) {
		f.SendsTo = main.redirect
	}
	f.Obstacles = distinct(append(f.Obstacles, g.obstacles(main, &f)...), error.Error)
	return f
}

// obstacles returns the reasons why a group of virtual hosts cannot become one site, such as two document
// roots or a redirect to another name. main is its main virtual host, and f the merged website.
func (g group) obstacles(main *block, f *Website) (list []error) {
	add := func(format string, args ...any) { list = append(list, fault.New(fault.Failed, format, args...)) }
	switch {
	case f.SendsTo != "":
	case main.redirect != "":
		add("redirects to HTTPS but has no HTTPS virtual host")
	case main.root == "":
		add("has no document root")
	case main.tls && main.cert == "":
		add("uses TLS without a certificate")
	}
	seen := map[string]bool{}
	for _, b := range g {
		if b.redirect == "" && b.root != main.root && main.redirect == "" {
			add("has two document roots, %s and %s", main.root, b.root)
		}
		if b.redirect != "" && b.redirect != sameHost && main.redirect == "" && !slices.ContainsFunc(f.Names, func(n string) bool { return plainName(n) == b.redirect }) {
			add("redirects to %s", b.redirect)
		}
		var places []string // "NAME:PORT"
		for _, name := range b.names {
			for _, listen := range b.listens {
				_, port := splitListen(listen)
				places = append(places, plainName(name)+":"+port)
			}
		}
		for _, place := range lists.Unique(places) {
			if seen[place] {
				add("has a second virtual host with the same name, %s", place)
			}
			seen[place] = true
		}
	}
	return list
}

// distinct keeps the first of all items with the same key.
func distinct[T any](list []T, key func(T) string) (kept []T) {
	seen := map[string]bool{}
	for _, one := range list {
		if !seen[key(one)] {
			kept = append(kept, one)
		}
		seen[key(one)] = true
	}
	return kept
}

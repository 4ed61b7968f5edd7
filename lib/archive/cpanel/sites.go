package cpanel

import (
	"cmp"
	"crypto/tls"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// A vhost holds the details of a cPanel site that the translation needs, but that an archive.Site has no fields for.
type vhost struct {
	name    string   // of its files in userdata and apache_tls; for an addon domain, the internal subdomain
	domains []string // main, addon and parked ones, which can have mail without any address
}

// document reads a YAML mapping. Its values stay nodes, so aliases are never expanded.
func (t *translator) document(name string) map[string]*yaml.Node {
	var top yaml.Node
	if err := yaml.Unmarshal(t.read(name), &top); err != nil {
		t.refuse("%.300q: %.300s", name, err.Error())
	}
	if len(top.Content) == 0 {
		return nil
	}
	return mapping(top.Content[0])
}

func mapping(n *yaml.Node) map[string]*yaml.Node {
	m := map[string]*yaml.Node{}
	for i := 0; n != nil && n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		m[n.Content[i].Value] = n.Content[i+1]
	}
	return m
}

func scalar(n *yaml.Node) string {
	if n == nil || n.Kind != yaml.ScalarNode || n.Tag == "!!null" {
		return ""
	}
	return n.Value
}

func sequence(n *yaml.Node) (list []string) {
	if n != nil && n.Kind == yaml.SequenceNode {
		list = lists.Map(n.Content, scalar)
	}
	return list
}

// domains normalizes names from userdata/main, which may be wildcards. It leaves out those that no site can have.
func (t *translator) domains(texts ...string) (list []string) {
	for _, text := range texts {
		if names, err := site.ParseAliases("", []string{text}); err != nil {
			t.skip("%v; that name is not served, and any files of it stay in the home", err)
		} else {
			list = append(list, names...)
		}
	}
	return list
}

func (t *translator) readSites() {
	index := t.document("userdata/main")
	main, err := site.ParseDomain(cmp.Or(scalar(index["main_domain"]), t.settings["DNS"]))
	if err != nil {
		t.refuse("userdata/main: %w", err)
		return
	}
	domains := map[string][]string{main: {main}} // by virtual host
	domains[main] = append(domains[main], t.domains(sequence(index["parked_domains"])...)...)
	for _, name := range t.domains(sequence(index["sub_domains"])...) {
		if name != main {
			domains[name] = nil
		}
	}
	addons := mapping(index["addon_domains"])
	for _, name := range slices.Sorted(maps.Keys(addons)) {
		// Domains that are parked on an addon domain have the same subdomain. That is named after the addon domain.
		valid, sub := t.domains(name), scalar(addons[name])
		if valid == nil {
			continue
		}
		name = valid[0]
		if parsed, err := site.ParseDomain(sub); err == nil { // Otherwise it only names the files in userdata.
			sub = parsed
		} else if sub == "" || strings.ContainsAny(sub, "/*") {
			sub = name
		}
		if label, _, _ := strings.Cut(name, "."); strings.HasPrefix(sub, label+".") && sub != main {
			domains[sub] = slices.Insert(domains[sub], 0, name)
		} else {
			domains[sub] = append(domains[sub], name)
		}
	}
	const most = 2000
	if len(domains)+len(domains[main])+len(addons) > 2*most {
		t.refuse("userdata/main has more than %d domains", most)
		return
	}

	// A name of its own wins over the www. of another.
	t.names = map[string]bool{}
	for name, list := range domains {
		for _, name := range append([]string{name}, list...) {
			t.names[name] = true
		}
	}
	var wildcards []string
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(domains)), func(name string) bool { return name == main })
	for _, name := range append([]string{main}, others...) {
		if strings.HasPrefix(name, site.Wildcard) {
			wildcards = append(wildcards, name)
		} else {
			t.addSite(vhost{name, domains[name]})
		}
	}
	for _, name := range wildcards {
		t.addWildcard(name)
	}
	for _, key := range slices.Sorted(maps.Keys(t.settings)) {
		if name := t.settings[key]; strings.TrimRight(key, "0123456789") == "DNS" && name != "" && !t.names[strings.ToLower(name)] && !strings.HasPrefix(name, site.Wildcard) {
			t.skip("the domain %.300q has no virtual host in userdata/main, so it gets no site", name)
		}
	}
}

var phpVersion = input.Pattern(`(?i)(?:ea-|alt-|ls)php([578])([0-9])`)

// versionIn returns the version that a PHP package or handler is named after: "8.1" for ea-php81; else "".
func versionIn(text string) string {
	if m := phpVersion().FindStringSubmatch(text); m != nil {
		return m[1] + "." + m[2]
	}
	return ""
}

var shortTags = input.Pattern(`(?m)^\s*short_open_tag\s*=`)

func (t *translator) addSite(v vhost) {
	data := t.document("userdata/" + v.name)
	names := slices.Clone(v.domains)
	if _, err := site.ParseDomain(v.name); err == nil {
		names = append(names, v.name)
	}
	s := archive.Site{
		Domain: names[0], Aliases: slices.Clone(names), Settings: site.Settings{Htaccess: site.OwnHtaccess, NotFound: true, Suspended: t.isSuspended(), PHP: cmp.Or(versionIn(scalar(data["phpversion"])), "yes")},
	}
	for _, name := range names {
		if !t.names["www."+name] {
			t.names["www."+name], s.Aliases = true, append(s.Aliases, "www."+name)
		}
	}
	for _, text := range strings.Fields(scalar(data["serveralias"])) {
		name, err := site.ParseDomain(text)
		_, parent, _ := strings.Cut(name, ".")
		switch {
		case t.names[name] || t.names[text]:
		case err == nil && slices.Contains(names, parent) && !isService(name):
			t.names[name], s.Aliases = true, append(s.Aliases, name)
		case !isService(name):
			t.skip("%s: the alias %.300q is not one of the account's domains", s.Domain, text)
		}
	}

	docroot := scalar(data["documentroot"])
	if docroot == "" {
		docroot = path.Join(t.oldHomes[0], site.RootName)
		if len(t.vhosts) > 0 {
			docroot = path.Join(docroot, s.Domain)
			t.skip("%s: userdata/%s names no document root, so %s is used", s.Domain, v.name, docroot)
		}
	}
	dir := t.docroot(s.Domain, docroot)
	s.Docroot = path.Join(site.HomeName, dir)
	dir = path.Join(home, dir)
	has := func(name string) bool { return t.exists(path.Join(dir, name)) }
	// Distributions turn off PHP's default, and a script that begins with <? is then sent as text.
	if ini, _ := archive.ReadFile(t.root, dir+"/.user.ini", maxFile); !shortTags().Match(input.Text(ini)) {
		s.PHPSettings = []string{"short_open_tag=on"}
	}
	usual := []string{"index.php", "index.html", "index.htm"}
	further := []string{"index.shtml", "index.xhtml", "Default.html", "Default.htm", "default.html", "default.htm", "home.html", "home.htm"}
	if i := slices.IndexFunc(further, has); i >= 0 && !slices.ContainsFunc(usual, has) {
		s.Index = append(usual, further[i])
	}
	if slices.ContainsFunc(t.list(dir+"/cgi-bin"), func(e fs.DirEntry) bool { return e.Name()[0] != '.' }) {
		t.skip("%s: the scripts in cgi-bin only run with Options +ExecCGI in .htaccess; see iwx-htaccess(7)", s.Domain)
	}
	for key := range t.document("userdata/" + v.name + ".php-fpm.yaml") {
		if strings.HasPrefix(key, "php_") {
			t.skip("%s: the settings of its PHP-FPM pool are not carried over; see iwx-php(7)", s.Domain)
			break
		}
	}
	t.old.add(scalar(data["ip"]))
	for addr := range mapping(data["ipv6"]) {
		t.old.add(addr)
	}
	t.account.Sites, t.vhosts = append(t.account.Sites, s), append(t.vhosts, v)
}

var (
	anyHome    = input.Pattern(`^/home[0-9]*/[^/]+`)
	notInPaths = input.Pattern(`[^\pL\pN._+@~-]`)
)

// inHome returns an absolute path of the old server relative to the home.
func (t *translator) inHome(dir string) (relative string, inside bool) {
	dir = path.Clean(dir)
	homes := t.oldHomes
	if other := anyHome().FindString(dir); path.Base(other) == t.account.User {
		homes = append([]string{other}, homes...)
	}
	for _, old := range homes {
		if below, found := strings.CutPrefix(dir+"/", old+"/"); found && path.IsAbs(old) {
			return path.Clean(below), true
		}
	}
	return "", false
}

// docroot returns a document root relative to the home, and creates it if it is missing. A directory whose name
// cannot be part of a web server's configuration is renamed, and leaves a link behind.
func (t *translator) docroot(domain, absolute string) string {
	relative, inside := t.inHome(absolute)
	if !inside || len(relative) > 400 {
		t.reject("the document root %.300q of %s is outside the account's home, or too long", absolute, domain)
		return "."
	}
	dir := home
	for name := range strings.SplitSeq(relative, "/") {
		plain := notInPaths().ReplaceAllString(name, "_")
		old, next := path.Join(dir, name), path.Join(dir, plain)
		if target, _ := t.root.Readlink(old); plain != name && target != plain && t.exists(old) {
			if t.exists(next) {
				t.refuse("the document root %.300q of %s has characters that are not supported", absolute, domain)
			}
			t.rename(old, next)
			t.do(func() error { return cmp.Or(t.root.Symlink(plain, old), disown(t.root, old)) })
			t.skip("%s: the directory %q is renamed to %s, and its old name is a link", domain, name, plain)
		}
		if t.isDir(dir) && !t.exists(next) {
			t.mkdir(next)
		}
		dir = next
	}
	if info, err := t.root.Stat(dir); err != nil || !info.IsDir() {
		t.skip("the document root %.300q of %s is not a directory, so the site answers with status 503", absolute, domain)
	}
	return path.Clean("." + strings.TrimPrefix(dir, home))
}

// addWildcard makes a wildcard subdomain an alias of the site above it. It cannot be a site of its own.
func (t *translator) addWildcard(name string) {
	data := t.document("userdata/" + name)
	if data == nil {
		data = t.document("userdata/_wildcard_" + name[1:])
	}
	dir, _ := t.inHome(scalar(data["documentroot"]))
	for i := range t.account.Sites {
		if s := &t.account.Sites[i]; slices.Contains(s.Aliases, name[len(site.Wildcard):]) && s.Docroot == path.Join(site.HomeName, dir) {
			s.Aliases = append(s.Aliases, name)
			t.yieldTo(name, s)
			return
		}
	}
	delete(t.names, name)
	t.skip("the wildcard subdomain %s is not served, because its document root differs from that of its domain", name)
}

// yieldTo drops the aliases that cannot take precedence over the wildcard of a site: the internal subdomains of addon
// domains.
func (t *translator) yieldTo(wildcard string, of *archive.Site) {
	covered := func(name string) bool { return site.Covers(wildcard, name) }
	for i := range t.account.Sites {
		if s := &t.account.Sites[i]; s != of && !covered(s.Domain) && slices.ContainsFunc(s.Aliases, covered) {
			t.skip("%s: its aliases below %s are left out, so %s answers for them", s.Domain, wildcard, of.Domain)
			s.Aliases = slices.DeleteFunc(s.Aliases, covered)
		}
	}
}

// readCertificates gives each site its certificate. That must cover all of the site's names, which cPanel does not
// require. So names that cPanel has added by itself are dropped if necessary, and others become a second site.
func (t *translator) readCertificates() {
	for i, v := range t.vhosts {
		s := &t.account.Sites[i]
		data := t.read("apache_tls/" + v.name)
		if data == nil {
			continue
		}
		parsed, err := tls.X509KeyPair(data, data)
		var pair *site.Pair
		if err == nil { // the import decides whether it has expired
			pair, err = site.ParsePair(data, data, []string{s.Domain}, parsed.Leaf.NotAfter)
		}
		if err != nil {
			t.skip("%s: the certificate cannot be used: %v", s.Domain, err)
			continue
		}
		leaf := parsed.Leaf
		issuer := leaf.Issuer.String()
		if issuer == leaf.Subject.String() { // with it, HTTP would redirect all visitors to a warning
			s.AutoTLS = true
			t.skip("%s: the self-signed certificate is left out, so the site has no HTTPS until it gets a real one", s.Domain)
			continue
		}
		s.Certificate = string(pair.PEM)
		s.AutoTLS = (strings.Contains(issuer, "Let's Encrypt") || strings.Contains(issuer, "cPanel")) && leaf.NotAfter.Sub(leaf.NotBefore) < 100*24*time.Hour

		var covered, dropped, apart []string
		for _, name := range lists.Unique(s.Aliases) {
			plain := strings.TrimPrefix(name, "www.")
			switch {
			case leaf.VerifyHostname(name) == nil && leaf.VerifyHostname(strings.TrimPrefix(name, site.Wildcard)) == nil:
				covered = append(covered, name)
			case slices.Contains(v.domains, plain) || slices.Contains(v.domains, name):
				apart = append(apart, name)
			default:
				dropped = append(dropped, name)
			}
		}
		// A wildcard must stay with the site of its domain.
		if slices.ContainsFunc(dropped, func(name string) bool { return strings.HasPrefix(name, site.Wildcard) }) {
			s.Certificate = ""
			t.skip("%s: the certificate cannot be used, because it does not cover the site's wildcard", s.Domain)
			continue
		}
		if s.Aliases = covered; len(dropped) > 0 {
			t.skip("%s: these aliases are left out, because the certificate does not cover them: %s", s.Domain, strings.Join(dropped, ", "))
		}
		if len(apart) > 0 {
			slices.SortStableFunc(apart, func(a, b string) int { return cmp.Compare(strings.Count(a, "."), strings.Count(b, ".")) })
			second := *s
			second.Domain, second.Aliases, second.Certificate, second.AutoTLS = apart[0], apart[1:], "", false
			t.skip("%s: the certificate does not cover %s, so a second site without HTTPS serves the same files there", s.Domain, strings.Join(apart, ", "))
			t.account.Sites = append(t.account.Sites, second)
		}
	}
}

package vhost

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"embed"
	"encoding/pem"
	"errors"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

//go:embed template
var builtin embed.FS

// Syntaxes returns the languages of templates, which are also the endings of their files.
func Syntaxes() []string { return []string{"apache", "nginx"} }

// Template is a template of virtual hosts, in one language.
type Template struct {
	Name   string
	Syntax string // apache, for apache2 and httpd, or nginx
	File   string // the administrator's file, "" for a template that comes with iwx
	Hides  bool   // the administrator's template replaces a built-in one
	Text   string // text/template, with Fields
}

// String returns the template's file, or its name and language.
func (t *Template) String() string {
	if t.File != "" {
		return t.File
	}
	return t.Name + "." + t.Syntax
}

// Templates returns the built-in templates and the administrator's below root, sorted by name. The
// administrator's replaces a built-in one with the same name and syntax.
func Templates(root string) (list []Template, err error) {
	names := map[string]bool{}
	customFiles, err := atomicfile.ReadDir(host.At(root).Templates)
	if err != nil {
		return nil, err
	}
	builtinFiles, _ := builtin.ReadDir("template") // it is embedded
	for _, e := range append(customFiles, builtinFiles...) {
		names[e.Name()] = true
	}
	for file := range names {
		name, syntax, _ := strings.Cut(file, ".")
		if !slices.Contains(Syntaxes(), syntax) || site.CheckTemplate(name) != nil {
			continue // a template of zones, or a file of an editor
		}
		t, err := readTemplate(root, name, syntax)
		if err != nil {
			return nil, err
		}
		if t != nil {
			list = append(list, *t)
		}
	}
	slices.SortFunc(list, func(a, b Template) int { return strings.Compare(a.Name+"."+a.Syntax, b.Name+"."+b.Syntax) })
	return list, nil
}

// FindTemplate returns the template with a name and syntax: the administrator's, or else the built-in one.
// If there is none, the error's hint lists the existing ones. An empty file is ignored: the shell creates it
// first when the output of iwx-site template show is redirected there.
func FindTemplate(root, name, syntax string) (*Template, error) {
	if err := site.CheckTemplate(name); err != nil {
		return nil, err
	}
	if t, err := readTemplate(root, name, syntax); t != nil || err != nil {
		return t, err
	}
	list, err := Templates(root)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, t := range list {
		if t.Syntax == syntax {
			names = append(names, t.Name)
		}
	}
	file := filepath.Join(host.At(root).Templates, name+"."+syntax)
	return nil, fault.Hint(fault.New(fault.Failed, "no such template %q for %s", name, syntax),
		"available templates: %s\nto create one: iwx-site template show default --syntax %s > %s", strings.Join(names, ", "), syntax, file)
}

// readTemplate returns the administrator's template unless its file is missing or empty, and else the
// built-in one. It returns nil if there is neither.
func readTemplate(root, name, syntax string) (*Template, error) {
	file := filepath.Join(host.At(root).Templates, name+"."+syntax)
	builtinText, err := builtin.ReadFile("template/" + name + "." + syntax)
	isBuiltin := err == nil
	text, err := os.ReadFile(file)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case len(text) > 0:
		return &Template{Name: name, Syntax: syntax, File: file, Hides: isBuiltin, Text: string(input.Text(text))}, nil
	case isBuiltin:
		return &Template{Name: name, Syntax: syntax, Text: string(builtinText)}, nil
	}
	return nil, nil
}

// Patterns defines the templates "programs" and "scripts", as the built-in templates have them: regular expressions for
// the names of source code and backups, and of scripts that are programs if they are executable.
func Patterns() (text string) {
	whole, _ := builtin.ReadFile("template/default.nginx") // it is embedded
	for line := range strings.Lines(string(whole)) {
		if strings.HasPrefix(line, "{{- define ") && strings.HasSuffix(line, "{{end}}\n") {
			text += line
		}
	}
	return text
}

// rootMark stands for a server's root directory in text that is rendered on another server.
const rootMark = "@IWX_ROOT@"

// Fields are the values that a template can use. iwx-vhosts(7) describes them.
type Fields struct {
	Domain       string   // in A-labels
	Aliases      []string // likewise
	Names        []string // the domain and its aliases
	User         string   // of the site, and its group
	Parent       string   // directory of Dir, always root's; Dir is the user's until the site is converted
	Dir          string   // directory of the site, with Root in it
	Home         string   // Dir: older templates expect Root there
	Root         string   // document root, which the user owns and cannot replace
	FullHtaccess bool     // .htaccess may set everything, also what gives access to other sites
	Certificate  string   // file with the certificate and its key, "" for none
	CDN          bool     // lb.cdn is set; see Server.BehindCDN
	Challenges   string   // directory for /.well-known/acme-challenge/ at port 80, "" for none
	Index        []string // names of the pages that stand for a directory, nil for the usual ones
	NotFound     bool     // paths that do not exist are not passed to index.php
	Closed       []string // regular expressions of paths that nobody can request
	PHP          string   // socket of PHP-FPM that runs the programs of the site, "" for none
	MaxBody      string   // size of the largest request that PHP takes: "64M"
	MaxWait      int      // seconds to wait for an answer of PHP
	Suspended    bool     // the virtual host shows only a page that says so
	Own          string   // socket of the site's own Apache, which answers all requests; "" for none
	Cache        string   // value of the request header X-Iwx-Site, if requests go through Varnish; "" otherwise
	Redirect     string   // URL to which all requests are redirected, "" for none
	KeepsPath    bool     // the path and query of the request are appended to Redirect, which ends in /
	Proxy        string   // http://HOST:PORT, https://HOST:PORT or unix:PATH that answers all requests; "" for none
	ProxySocket  string   // the PATH of such a Proxy
	ProxyCA      string   // file with the certificates that an https Proxy is verified against; "" for none
	ProxyName    string   // if ProxyCA is the pinned certificate of the Proxy itself, a name in it; "" otherwise
	Application  string   // a unique name if Proxy is the site's web application; "" otherwise

	Static []site.Static // what the web server serves itself instead of the web application, with absolute directories
}

// FieldsOf returns the values that a template gets for a site. Unless root is "", all paths begin with a
// mark, which WithRoot replaces with the root directory of each server.
func FieldsOf(root string, one *site.Site) Fields {
	mark := Mark(root)
	f := Fields{
		Domain: one.Domain, Aliases: one.Aliases, Names: one.Names(), User: one.User,
		Parent: mark + filepath.Dir(one.Dir), Dir: mark + one.Dir, Home: mark + one.Dir, Root: mark + one.DocumentRoot(),
		FullHtaccess: one.Htaccess == site.FullHtaccess, Suspended: one.Suspended, Index: one.Index, NotFound: one.NotFound, Closed: one.Closed,
	}
	if one.PHP != "" {
		f.PHP = mark + one.PHPSocket()
	}
	if one.PHP != "" || one.HasOwnApache() || one.Target() != "" {
		f.MaxBody, f.MaxWait = one.MaxBody(), one.MaxWait()
	}
	if one.HasOwnApache() {
		f.Own = mark + host.At("").SiteSocket(one.ApacheService())
	}
	if application := one.WebApplication(); application != nil {
		f.Application = strings.ReplaceAll(one.ApplicationService(), "_", "-")
		for _, static := range application.StaticDirectories() {
			static.Directory = filepath.Join(f.Dir, static.Directory)
			f.Static = append(f.Static, static)
		}
	}
	if one.UsesVarnish() {
		f.Cache = one.Key()
	}
	f.Redirect, f.Proxy = one.Redirect, one.Target()
	f.KeepsPath = strings.HasSuffix(f.Redirect, "/") && !strings.ContainsAny(f.Redirect, "?#")
	if socket, is := strings.CutPrefix(one.Target(), site.UnixTarget); is {
		f.ProxySocket, f.Proxy = mark+socket, site.UnixTarget+mark+socket
	}
	if digest := one.ProxyTrust.PinDigest(); digest != "" {
		f.ProxyCA, f.ProxyName = mark+filepath.Join(host.At("").Certificates, digest+".pem"), one.ProxyTrust.Name
	} else if one.ProxyTrust.Target != "" {
		f.ProxyCA = mark + host.FamilyOf(root).Authorities
	}
	if one.Certificate != "" {
		f.Certificate = mark + filepath.Join(host.At("").Certificates, one.Certificate+".pem")
	}
	if one.Challenges != "" {
		f.Challenges = mark + one.Challenges
	}
	return f
}

// Mark returns the beginning of all paths in text that is rendered below root. WithRoot replaces it.
func Mark(root string) string {
	if root == "" {
		return ""
	}
	return rootMark
}

// WithRoot returns rendered text for the server whose files are below root.
func WithRoot(root, text string) string { return strings.ReplaceAll(text, rootMark, root) }

var olderRules = input.Pattern(`(?s)\t# Begin of rules for older versions of iwx\n.*?# End of rules for older versions of iwx\n`)

// WithoutOlderRules removes the rules that releases up to 0.2.3387 rendered for older servers. Stored virtual hosts and
// copies of their templates still have them.
func WithoutOlderRules(text string) string { return olderRules().ReplaceAllString(text, "") }

// Render returns the virtual host of a site.
func (t *Template) Render(f Fields) (string, error) {
	parsed, err := template.New(filepath.Base(t.String())).Option("missingkey=error").Funcs(template.FuncMap{"replace": strings.ReplaceAll}).Parse(t.Text)
	if err != nil {
		return "", fault.New(fault.Failed, "template %s: %w", t, err)
	}
	var b strings.Builder
	if err := parsed.Execute(&b, f); err != nil {
		return "", fault.New(fault.Failed, "template %s: %w", t, err)
	}
	if strings.TrimSpace(b.String()) == "" {
		return "", fault.New(fault.Failed, "template %s renders an empty virtual host for %s", t, f.Domain)
	}
	if t.Syntax == "apache" {
		return yielding(b.String(), f), nil
	}
	return b.String(), nil
}

// Render returns the virtual host of a site, from the template with a name.
func (s *Server) Render(name string, f Fields) (string, error) {
	t, err := FindTemplate(s.Root, name, s.Syntax)
	if err != nil {
		return "", err
	}
	return t.Render(f)
}

// RenderBuiltin returns the virtual host of a site, from the default template that comes with iwx.
func (s *Server) RenderBuiltin(f Fields) (string, error) {
	text, err := builtin.ReadFile("template/default." + s.Syntax)
	if err != nil {
		return "", err
	}
	return (&Template{Name: "default", Syntax: s.Syntax, Text: string(text)}).Render(f)
}

// Sample is an invented site to try a template with.
type Sample struct {
	Name string // "plain", "aliases", "certificate" or "suspended"
	Fields
}

// Samples returns a site for each case that a template has to handle. It creates their homes, and a
// certificate, in the directory scratch. The web server may require that their user exists.
func Samples(scratch, user string, now time.Time) ([]Sample, error) {
	dir := filepath.Join(scratch, "sample")
	plain := Fields{Domain: "sample.example", User: user, Parent: scratch, Dir: dir, Home: dir, Root: filepath.Join(dir, site.RootName)}
	for _, path := range []string{filepath.Join(dir, site.HomeName), plain.Root} {
		if err := os.MkdirAll(path, 0o755); err != nil {
			return nil, err
		}
	}
	plain.Names = []string{plain.Domain}
	aliases, certificate, suspended := plain, plain, plain
	aliases.Aliases = []string{"www.sample.example", "xn--bcher-kva.example"}
	aliases.Names = slices.Concat(plain.Names, aliases.Aliases)
	certificate.Certificate = filepath.Join(scratch, "certificate.pem")
	suspended.Suspended = true
	certificate.Challenges, suspended.Challenges = scratch, scratch
	text, err := SelfSigned(plain.Names, now.Add(-time.Hour), now.Add(time.Hour))
	if err != nil {
		return nil, err
	}
	return []Sample{{"plain", plain}, {"aliases", aliases}, {"certificate", certificate}, {"suspended", suspended}},
		os.WriteFile(certificate.Certificate, text, 0o600)
}

// SelfSigned returns a self-signed certificate and its key, in PEM.
func SelfSigned(names []string, from, until time.Time) (text []byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	draft := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: names, NotBefore: from, NotAfter: until}
	certDER, err := x509.CreateCertificate(rand.Reader, draft, draft, key.Public(), key)
	if err != nil {
		return nil, err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})), nil
}

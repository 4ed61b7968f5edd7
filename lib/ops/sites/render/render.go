// Package render makes what the configuration of a site consists of: its virtual host, and its pool of PHP-FPM. It knows
// which web server serves the sites of the manager, and writes nothing.
package render

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// WebServer returns the web server that serves the sites of the manager; nil where nothing does.
func WebServer(server *local.Server) *vhost.Server {
	name, err := WebServerName(server)
	if err != nil || name == "" {
		return nil
	}
	web, err := vhost.Named(server.Root, name)
	if err != nil {
		return nil
	}
	return web
}

// WebServerName returns the web server that iwx.toml(5) names, or else an installed one; "" for
// none.
func WebServerName(server *local.Server) (string, error) {
	switch name := server.Config.Site.WebServer; name {
	case "":
	case "none":
		return "", nil
	default:
		return name, nil
	}
	found := vhost.Find(server.Root)
	if len(found) == 0 {
		return "", fault.Hint(fault.New(fault.Failed, "no web server (apache2, httpd or nginx) is installed here"),
			"install one on every server: iwx-queue run --baseline -- %s\nor do without: site.web_server = \"none\" in iwx.toml(5)", host.FamilyOf("").Install(host.Apache))
	}
	return found[0].Name, nil
}

// Syntax returns the syntax of the web server that serves the sites, "" where nothing does.
func Syntax(server *local.Server) string {
	if web := WebServer(server); web != nil {
		return web.Syntax
	}
	return ""
}

// VHost renders the virtual host of a site from its template; "" if web is nil. It fails if the template ignores
// a setting without which the site would expose files.
func VHost(server *local.Server, web *vhost.Server, s *site.Site) (string, error) {
	if err := site.CheckTemplate(s.Template); err != nil || web == nil {
		return "", err
	}
	f := vhost.FieldsOf(server.Root, s)
	f.CDN = server.Config.LB.CDN != ""
	text, err := web.Render(s.Template, f)
	if err != nil || s.Suspended {
		return text, err
	}
	unsupported := func(flag, field string) (string, error) {
		return "", fault.Hint(fault.New(fault.Failed, "template %s does not use %s, which %s needs", s.Template, field, flag),
			"compare it with the built-in one, see iwx-vhosts(7); or use that: --template default")
	}
	// has reports whether the text changes without a field, since templates may quote it in any way.
	has := func(without vhost.Fields) bool {
		other, _ := web.Render(s.Template, without)
		return other != text
	}
	withoutStatic := f
	withoutStatic.Static = nil
	if f.Static != nil && !has(withoutStatic) {
		return unsupported("--static", ".Static")
	}
	plain := f
	switch plain.Redirect, plain.KeepsPath, plain.Proxy, plain.ProxySocket = "", false, "", ""; {
	case s.Redirect != "" && !has(plain):
		return unsupported("--redirect", ".Redirect")
	case s.Redirect != "":
		return text, nil
	case s.Proxy != "" && !has(plain):
		return unsupported("--proxy", ".Proxy")
	case f.ProxyCA != "" && !strings.Contains(text, f.ProxyCA):
		return unsupported("an https target of --proxy", ".ProxyCA")
	case f.Application != "" && !has(plain):
		return unsupported("a web application", ".Proxy")
	case f.Own != "" && !strings.Contains(text, f.Own):
		return unsupported("--htaccess own", ".Own")
	case f.Cache != "" && !strings.Contains(text, site.CacheHeader):
		return unsupported(map[bool]string{true: "--cache", false: "--login-limit or --shield"}[s.Cache > 0], ".Cache")
	case s.Docroot != "" && s.ServesFiles() && f.Own == "" && !strings.Contains(text, f.Root):
		return unsupported("--docroot", ".Root")
	}
	for _, pattern := range s.Closed {
		if !strings.Contains(text, pattern) {
			return "", fault.Hint(fault.New(fault.Failed, "template %s does not use .Closed and would expose %s", s.Template, pattern), "iwx-site edit %s --no-close %s", s.Domain, queue.Quote(pattern))
		}
	}
	return text, nil
}

// LimitedInTests is the environment variable with which tests and benchmarks make site.htaccess = "auto" mean limited.
// Most of them are not about .htaccess, and run neither iwx-sited nor an Apache with the proxy modules.
const LimitedInTests = "IWX_TEST_LIMITED"

// DefaultsToOwn reports whether a new site with a template gets --htaccess own. The shared Apache ignores rewrite rules,
// including those that protect files, although its customers have every reason to expect them to work.
func DefaultsToOwn(server *local.Server, web *vhost.Server, template string) bool {
	setting := server.Config.Site.Htaccess
	switch {
	case web == nil || setting == site.LimitedHtaccess:
		return false
	case setting == site.OwnHtaccess:
		return true
	case web.Syntax != "apache" || os.Getenv(LimitedInTests) != "":
		return false
	}
	t, err := vhost.FindTemplate(server.Root, template, web.Syntax)
	return err == nil && strings.Contains(t.Text, ".Own")
}

// Limits returns the limits of a site with the current defaults.
func Limits(server *local.Server, s *site.Site) site.Limits {
	c := server.Config.Site
	memory, _ := input.Size(c.Memory) // 0 if it is empty
	return s.Limits.Or(site.Limits{Memory: memory, CPU: int64(c.CPUPercent), Tasks: int64(c.Tasks), Connections: int64(c.DatabaseConnections)})
}

// WasOpen ends the virtual host of a suspended site whose .htaccess could set everything before.
const WasOpen = "# Until it was suspended, .htaccess could set everything.\n"

// IsOpen reports whether .htaccess of a site can set everything, by its virtual host.
func IsOpen(vhost string) bool { return strings.Contains(vhost, "AllowOverride All") }

// Pool renders the pool of a site in PHP-FPM; "" if it runs no PHP.
func Pool(ctx context.Context, server *local.Server, web *vhost.Server, s *site.Site) (string, error) {
	if s.PHP == "" || web == nil {
		return "", nil
	}
	redis, err := Redis(ctx, server)
	if err != nil {
		return "", err
	}
	return phpfpm.Pool{Site: s, PHP: server.Config.PHP, Redis: redis}.Render(server.Root)
}

// Redis returns the Redis that keeps the sessions of sites, nil for none.
func Redis(ctx context.Context, server *local.Server) (*phpfpm.Redis, error) {
	settings := server.Config.PHP
	if settings.Sessions != "redis" {
		return nil, nil
	}
	r := &phpfpm.Redis{Address: settings.SessionServer}
	text, err := input.ReadFile(ctx, filepath.Join("/", server.Root, settings.RedisLogin), 1<<20)
	if err == nil {
		err = r.ParseLogin(input.Text(text))
	}
	if err != nil {
		return nil, fault.Errorf("php.redis_login: %w", err)
	}
	return r, nil
}

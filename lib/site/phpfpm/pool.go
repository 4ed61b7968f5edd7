package phpfpm

import (
	_ "embed"
	"strconv"
	"strings"
	"text/template"

	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/conf"
)

//go:embed pool.conf
var poolText string

// Pool is the pool of a site, php-fpm.conf(5). Its methods are for the template.
type Pool struct {
	Site  *site.Site
	PHP   conf.PHP
	Redis *Redis // nil if it does not keep the sessions
	Mark  string // vhost.Mark
}

// Dir returns the path of one of site.PHPDirs.
func (p *Pool) Dir(name string) string { return p.Mark + p.Site.PHPDir(name) }

// Settings returns the site's settings of PHP by name, in php.ini syntax, with those that have a default.
func (p *Pool) Settings() map[string]string {
	list := map[string]string{"memory_limit": "256M", "post_max_size": p.Site.MaxBody(), "upload_max_filesize": p.Site.MaxBody()}
	for _, setting := range p.Site.PHPSettings {
		name, value, _ := strings.Cut(setting, "=")
		list[name] = iniValue(name, value)
	}
	return list
}

// Render returns the configuration of the pool, for vhost.WithRoot with the same root.
func (p Pool) Render(root string) (string, error) {
	p.Mark = vhost.Mark(root)
	parsed, err := template.New("pool.conf").Parse(poolText)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	err = parsed.Execute(&b, &p)
	return WithRestarts(b.String(), p.Site.Restarts), err
}

// CurrentMark is in every pool that was rendered along with the current template.
const CurrentMark = "; Format 2"

// WithRestarts returns a pool with the given site.Site.Restarts. Like any change to a pool, a new number makes each
// server replace the site's master and discard its compiled scripts.
func WithRestarts(pool string, restarts int) string {
	const setting = "env[IWX_RESTARTS] = "
	if i := strings.Index(pool, "\n"+setting); i >= 0 {
		pool = pool[:i+1]
	}
	if restarts == 0 {
		return pool
	}
	return pool + setting + strconv.Itoa(restarts) + "\n"
}

// DefaultSessionLifetime is PHP's default for session.gc_maxlifetime, in seconds.
const DefaultSessionLifetime = 1440

// SessionLifetime reports whether a pool removes old files from its account's directory of sessions. If so, it also returns
// the site's own session.gc_maxlifetime, or 0.
func SessionLifetime(pool string) (seconds int, sharesFiles bool) {
	if !strings.Contains(pool, "\nphp_value[session.gc_probability] = 1\n") {
		return 0, false
	}
	_, rest, _ := strings.Cut(pool, "\nphp_admin_value[session.gc_maxlifetime] = ")
	value, _, _ := strings.Cut(rest, "\n")
	seconds, _ = strconv.Atoi(value) // It is empty without the setting.
	return seconds, true
}

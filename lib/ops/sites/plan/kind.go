package plan

import (
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// checkServed fails if the web server cannot serve this kind of site, or its limits would keep it from starting.
// A site can always be suspended.
func (p *Plan) checkServed(s *site.Site) error {
	web := p.editor.Web
	switch {
	case s.Suspended:
		return nil
	case web == nil && (s.HasOwnApache() || !s.ServesFiles()):
		return fault.New(fault.Usage, `site %s: --htaccess own, --redirect and --proxy require a web server, but site.web_server is "none"`, s.Domain)
	}
	if target, err := url.Parse(s.Proxy); err == nil && target.Host != "" && web.Syntax == "nginx" {
		if _, err := netip.ParseAddr(target.Hostname()); err != nil && target.Hostname() != "localhost" {
			return fault.Hint(fault.New(fault.Usage, "site %s: nginx would fail to start, taking all sites down, whenever %s cannot be resolved", s.Domain, target.Hostname()), "give --proxy an IP address")
		}
	}
	return s.CheckLimits()
}

// warnOfDocroot warns if --docroot names a directory that does not exist yet.
func (p *Plan) warnOfDocroot(s *site.Site, flag string) {
	if flag == "" || s.Docroot == s.OwnRoot() && s.Docroot != "" {
		return
	}
	if info, err := os.Stat(filepath.Join("/", p.editor.Root, s.DocumentRoot())); os.IsNotExist(err) || err == nil && !info.IsDir() {
		p.Change.Warnings = append(p.Change.Warnings, fmt.Sprintf("%s is not a directory; %s answers with status 503 until it is created", s.DocumentRoot(), s.Domain))
	}
}

package plan

import (
	"net/netip"
	"net/url"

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
	case web == nil && s.HasWebApplication():
		return fault.New(fault.Usage, `site %s: a web application requires a web server, but site.web_server is "none"`, s.Domain)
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

package unit

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// The virtual host of a site with a page cache connects to SiteRun/via/NAME, where NAME is the socket of the site's
// own Apache. The link via points either at SiteRun itself, which bypasses the cache, or at a directory in which those names
// lead to Varnish. One rename therefore moves all sites on or off the cache, without reloading the web server.
const (
	routeLink   = "via"
	directRoute = "."
	cachedRoute = "cache/sites"
)

// CacheUnit is the systemd unit of the page cache.
const CacheUnit = "iwx-cache.service"

// CacheLinks returns the directory in which the sites' sockets are found while the cache is active.
func (u Units) CacheLinks() string { return filepath.Join(u.SiteRun, cachedRoute) }

// CacheSocket returns the socket of Varnish. It exists only while Varnish has the current configuration.
func (u Units) CacheSocket() string { return filepath.Join(u.PageCache, "varnish", "http") }

// CacheControl returns the socket at which root sends the page cache a JSON list of domains to load again. The answer
// is a CacheReport.
func (u Units) CacheControl() string { return filepath.Join(u.PageCache, "control") }

// throughCache returns a virtual host that reaches the site's Apache through the cache. The server does this instead of
// the manager, so that older servers keep serving the site directly.
func throughCache(s *site.Site, text string) string {
	if !s.HasCache() || !strings.Contains(text, site.CacheHeader) {
		return text
	}
	paths := host.At("")
	socket := paths.SiteSocket(s.ApacheService())
	return strings.ReplaceAll(text, socket, filepath.Join(paths.SiteRun, routeLink, filepath.Base(socket)))
}

// CacheActive reports whether requests go through the page cache.
func (u Units) CacheActive() bool {
	target, _ := os.Readlink(filepath.Join(u.SiteRun, routeLink)) // Without the link, they do not.
	return target == cachedRoute
}

// WhyUncached returns a message if one of the sites has a page cache and is served without it, else "".
func (u Units) WhyUncached(specs []site.Spec) string {
	if u.CacheActive() || !slices.ContainsFunc(specs, func(s site.Spec) bool { return s.HasCache() && !s.Deleted }) {
		return ""
	}
	return "the page cache is not running, so sites are served without it: systemctl status " + CacheUnit
}

// UseCache sends the requests for cached sites through Varnish, or directly to the sites.
func (u Units) UseCache(active bool) error {
	if active {
		return Link(cachedRoute, filepath.Join(u.SiteRun, routeLink))
	}
	return Link(directRoute, filepath.Join(u.SiteRun, routeLink))
}

// Link creates or atomically replaces a symbolic link.
func Link(target, path string) error {
	if current, _ := os.Readlink(path); current == target {
		return nil
	}
	draft := filepath.Join(filepath.Dir(path), "."+rand.Text())
	if err := os.Symlink(target, draft); err != nil {
		return err
	}
	return os.Rename(draft, path)
}

// ProbeCache fails unless Varnish answers a request within a few seconds, and the cache is not stopping.
func (u Units) ProbeCache(ctx context.Context) error {
	if _, err := os.Stat(u.CacheControl()); err != nil {
		return err
	}
	return exchange(ctx, u.CacheSocket(), 3*time.Second, func(conn net.Conn) error {
		_, err := io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
		if err == nil {
			_, err = bufio.NewReader(conn).ReadString('\n')
		}
		return err
	})
}

// CacheReport has the requests that the page cache has seen.
type CacheReport struct {
	Total  site.CacheCounts            // since it started
	Recent map[uint32]site.CacheCounts // by UID; older requests count less and less
}

// CacheReport returns the counts of the page cache, which are zero if it does not answer.
func (u Units) CacheReport(ctx context.Context) CacheReport {
	report, _ := u.askCache(ctx, nil, 5*time.Second) // The status reports a cache that is down.
	return report
}

// loadCache has the page cache load the units of the domains. One that is not running loads all of them when it starts,
// and one that cannot load them stops.
func (u Units) loadCache(ctx context.Context, domains []string) error {
	_, err := u.askCache(ctx, domains, 3*time.Minute)
	for _, stopped := range []error{syscall.ENOENT, syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EPIPE, io.EOF} {
		if errors.Is(err, stopped) {
			return nil
		}
	}
	return fault.Hint(fault.Wrap(err, "updating the page cache"), "systemctl restart %s", CacheUnit)
}

func (u Units) askCache(ctx context.Context, domains []string, limit time.Duration) (report CacheReport, err error) {
	err = exchange(ctx, u.CacheControl(), limit, func(conn net.Conn) error {
		if err := json.NewEncoder(conn).Encode(domains); err != nil {
			return err
		}
		return json.NewDecoder(conn).Decode(&report)
	})
	return report, err
}

// exchange connects to a Unix socket, and gives talk a limited time.
func exchange(ctx context.Context, socket string, limit time.Duration, talk func(net.Conn) error) error {
	ctx, cancel := fault.WithTimeout(ctx, limit, "waiting for "+socket)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return fault.ExplainTimeout(ctx, talk(conn))
}

// HasVarnish reports whether Varnish and its modules are installed. A server below --root uses those of the machine.
func HasVarnish() bool {
	_, err := exec.LookPath("/usr/sbin/varnishd")                                        // The PATH of a cron job lacks that directory.
	modules, _ := filepath.Glob(host.FamilyOf("").VarnishModules + "/libvmod_header.so") // The pattern is valid.
	return err == nil && modules != nil
}

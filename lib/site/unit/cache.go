package unit

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/conf"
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

// CacheControl returns the socket at which root sends the page cache a JSON list of domains to load again, which it
// answers with a CacheReport, or a CacheRequest.
func (u Units) CacheControl() string { return filepath.Join(u.PageCache, "control") }

// throughCache returns a virtual host that reaches the site's Apache through the cache. The server does this instead of
// the manager, so that older servers keep serving the site directly.
func throughCache(s *site.Site, text string) string {
	if !s.UsesVarnish() || !strings.Contains(text, site.CacheHeader) {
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

// WhyUncached returns a message if one of the sites uses Varnish and is served without it, else "".
func (u Units) WhyUncached(specs []site.Spec) string {
	if u.CacheActive() || !slices.ContainsFunc(specs, func(s site.Spec) bool { return s.UsesVarnish() && !s.Deleted }) {
		return ""
	}
	return "the page cache is not running, so sites are served without it, and without their login limits and shields: systemctl status " + CacheUnit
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
	var report CacheReport
	_ = ask(ctx, u.CacheControl(), nil, &report, 5*time.Second) // The status reports a cache that is down.
	return report
}

// PurgeAddress is where iwx-queued takes the PURGE requests of the sites on its server.
const PurgeAddress = "127.0.0.1:2487"

// CacheRequest asks the page cache of one server to do something. Sites are named by their keys.
type CacheRequest struct {
	Purge []string `json:"purge,omitempty"` // sites whose cache is emptied
	By    *uint32  `json:"by,omitempty"`    // if set, only those of this user
	Host  string   `json:"host,omitempty"`  // and also that user's site with this name

	Overloaded string `json:"overloaded,omitempty"` // a site whose shield is raised
	PerSecond  int    `json:"per_second,omitempty"` // the requests that it manages

	Status  string `json:"status,omitempty"`   // a site to report on
	Trust   bool   `json:"trust,omitempty"`    // Trusted has changed
	PurgeAt string `json:"purge_at,omitempty"` // replaces PurgeAddress, for servers that share a machine
}

// CacheAnswer is the answer to a CacheRequest.
type CacheAnswer struct {
	Error    string           `json:"error,omitempty"`
	Stopped  bool             `json:"stopped,omitempty"` // the cache is not running, so it has no pages
	Purged   []string         `json:"purged,omitempty"`
	Counts   site.CacheCounts `json:"counts,omitzero"`   // recent ones
	Reasons  map[string]int64 `json:"reasons,omitempty"` // for the misses
	Shielded bool             `json:"shielded,omitempty"`
}

// CacheService is the name of AskCache in the servers' channels.
const CacheService = "cache"

// AskCache sends a request to the page cache of this server.
func (u Units) AskCache(ctx context.Context, r CacheRequest) (answer CacheAnswer) {
	err := ask(ctx, u.CacheControl(), r, &answer, time.Minute)
	if answer.Stopped = errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ECONNREFUSED); err != nil && !answer.Stopped {
		answer.Error = "its page cache does not respond; systemctl restart " + CacheUnit
	}
	return answer
}

// TrustedFile lists the networks whose logins are never limited, separated by spaces.
func (u Units) TrustedFile() string { return filepath.Join(u.Lib, "trusted") }

// Trusted returns the networks in TrustedFile.
func (u Units) Trusted() []netip.Prefix {
	text, _ := os.ReadFile(u.TrustedFile()) // It is missing unless a site limits logins.
	return conf.Prefixes(string(text))
}

// loadCache has the page cache load the units of the domains. One that is not running loads all of them when it starts,
// and one that cannot load them stops.
func (u Units) loadCache(ctx context.Context, domains []string) error {
	err := ask(ctx, u.CacheControl(), domains, &CacheReport{}, 3*time.Minute)
	for _, stopped := range []error{syscall.ENOENT, syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EPIPE, io.EOF} {
		if errors.Is(err, stopped) {
			return nil
		}
	}
	return fault.Hint(fault.Wrap(err, "updating the page cache"), "systemctl restart %s", CacheUnit)
}

// ask sends a request in JSON to a control socket, and decodes the answer.
func ask(ctx context.Context, socket string, request, answer any, limit time.Duration) error {
	return exchange(ctx, socket, limit, func(conn net.Conn) error {
		if err := json.NewEncoder(conn).Encode(request); err != nil {
			return err
		}
		return json.NewDecoder(conn).Decode(answer)
	})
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

// Package unit describes the programs that a server runs for a site, such as its PHP-FPM and its own Apache, and the
// limits of its user. It stores them for iwx-sited(8), which starts them on demand, and reads what that daemon reports.
//
// A change takes two steps, so that no request fails. Put adds the new services beside the old ones. Once the web
// server has stopped using those, Trim removes them.
package unit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/site/localhost"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/running"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Site is what iwx-sited knows about a site.
type Site struct {
	Domain   string      `json:"domain"`
	Key      string      `json:"key"` // site.Site.Key
	User     string      `json:"user"`
	UID      uint32      `json:"uid"`
	Dir      string      `json:"dir"` // including the server's root directory
	Limits   site.Limits `json:"limits,omitzero"`
	Services []Service   `json:"services,omitempty"`
	Workers  []Service   `json:"workers,omitempty"` // one for each copy; they have no sockets

	// Units of older versions lack these.
	Docroot string `json:"docroot,omitempty"`  // relative to Dir
	MaxBody int64  `json:"max_body,omitempty"` // bytes of a chunked request body
	MaxWait int    `json:"max_wait,omitempty"` // seconds after which the web server gives up on PHP
	Cache   int    `json:"cache,omitempty"`    // site.Settings.Cache; any change to the unit empties the site's cache
	Purges  int    `json:"purges,omitempty"`   // site.Site.Purges

	ManagerOnly bool `json:"manager_only,omitempty"` // site.Account.ManagerOnly

	Revision int `json:"revision,omitempty"` // of its Apache's configuration

	Exchanges int `json:"exchanges,omitempty"` // site.Site.Exchanges, if it has a web application

	Names []string `json:"names,omitempty"` // site.Site.Names, if it has a web application or uses Varnish

	// These are only set for a site that uses Varnish; see site.Settings.
	LoginLimit int  `json:"login_limit,omitempty"`
	Shield     bool `json:"shield,omitempty"`
	site.CacheRules
}

// RevisionProbes is the first Revision whose Apache answers the probes of the page cache.
const RevisionProbes = 1

// revision rises with each release that changes apache.conf.
const revision = 3

// UsesVarnish is site.Site.UsesVarnish.
func (s *Site) UsesVarnish() bool { return s.Cache > 0 || s.LoginLimit > 0 || s.Shield }

// Forwards reports whether the site's requests go to an application, instead of its PHP or its own Apache.
func (s *Site) Forwards() bool {
	return s.Services == nil || slices.ContainsFunc(s.Services, func(svc Service) bool { return svc.Own != nil })
}

// Outdated reports whether the previous release has written this unit, and iwx-queued is about to replace it.
func (s *Site) Outdated() bool {
	if s == nil || s.MaxWait == 0 {
		return false
	}
	return slices.ContainsFunc(s.Services, func(svc Service) bool {
		return svc.IsApache() && s.Revision < revision || svc.Own != nil && s.Names == nil
	})
}

// Service is a program that answers on a socket.
type Service struct {
	Name    string `json:"name"`          // see host.Paths.SiteSocket
	PHP     string `json:"php,omitempty"` // version of PHP-FPM; "" for other programs
	TLS     bool   `json:"tls,omitempty"` // visitors use HTTPS; only for Apache
	Client  uint32 `json:"client"`        // the only user who can connect
	Workers int    `json:"workers"`       // requests that it serves at a time
	Config  string `json:"config"`        // text of its configuration file

	Localhost bool   `json:"localhost,omitempty"` // its PHP gets the settings of package localhost
	Flags     string `json:"flags,omitempty"`     // further arguments of PHP-FPM, separated by spaces

	// These are only set for the site's own programs.
	Own      *site.Program `json:"own,omitempty"`
	Env      []string      `json:"env,omitempty"` // begins with HOME
	Restarts int           `json:"restarts,omitempty"`
}

// IsApache reports whether the service is the site's own Apache.
func (s *Service) IsApache() bool { return s.PHP == "" && s.Own == nil }

// Environment returns the variables for a site's commands and programs, beginning with HOME.
func (u Units) Environment(of *site.Site) []string {
	env := []string{"HOME=" + filepath.Join("/", u.Root, of.Home), "USER=" + of.User, "LOGNAME=" + of.User, "SHELL=/bin/sh"}
	for _, v := range localhost.CommandEnv(u.Paths, of, SearchPath) {
		env = append(env, v[0]+"="+v[1])
	}
	return env
}

// ChunkedSuffix turns the path of a PHP socket into that of the socket for requests without a Content-Length.
const ChunkedSuffix = "+"

// SearchPath is the PATH of a site's programs.
const SearchPath = "/usr/local/bin:/usr/bin:/bin"

// Program returns the service's program for messages.
func (s *Service) Program() string {
	if s.Own != nil {
		return s.Own.String()
	}
	if s.PHP == "" {
		return "Apache"
	}
	return "PHP"
}

// Units are the units of one server.
type Units struct {
	running.Server
	WebUser uint32 // UID of the shared web server's workers
}

// On returns the units of a server whose sites are served by web, which may be nil.
func On(root string, web *vhost.Server) Units {
	u := Units{Server: running.On(root)}
	if web != nil {
		uid, _ := web.User() // without the user, the web server does not start
		u.WebUser = uint32(uid)
	}
	return u
}

// Needed reports whether a site has services or limits.
func Needed(spec *site.Spec) bool {
	return !spec.Deleted && !spec.Suspended && (spec.Pool != "" || spec.HasOwnApache() || len(spec.Programs) > 0 || spec.InForce.OfProcesses() != site.Limits{})
}

// For returns the unit of a site, or nil if it needs none.
func (u Units) For(spec *site.Spec) (*Site, error) {
	if !Needed(spec) {
		return nil, nil
	}
	s := &Site{Domain: spec.Domain, Key: spec.Key(), User: spec.User, UID: spec.UID, Dir: filepath.Join("/", u.Root, spec.Dir), Limits: spec.InForce.OfProcesses()}
	s.Docroot, s.MaxBody, s.MaxWait = spec.RelativeRoot(), spec.MaxBodyBytes(), spec.MaxWait()
	s.ManagerOnly = spec.ManagerOnly
	if spec.HasWebApplication() {
		s.Exchanges, s.Names = spec.Exchanges, spec.Names()
	}
	if spec.UsesVarnish() {
		s.Cache, s.Purges, s.Names, s.CacheRules = spec.Cache, spec.Purges, spec.Names(), spec.CacheRules
		s.LoginLimit, s.Shield = max(0, spec.LoginLimit), spec.Shield
	}
	if spec.Pool != "" {
		php := Service{Name: spec.PHPService(), PHP: spec.PHP, Client: u.WebUser, Localhost: spec.Localhost, Flags: phpfpm.MasterFlags(spec.Pool)}
		php.Config, php.Workers = phpfpm.OwnMaster(vhost.WithRoot(u.Root, spec.Pool), u.SiteSocket(php.Name))
		for _, v := range localhost.CommandEnv(u.Paths, &spec.Site, SearchPath) {
			php.Config += "env[" + v[0] + `] = "` + v[1] + "\"\n"
		}
		if spec.HasOwnApache() {
			php.Client = spec.UID
			php.Config += "security.limit_extensions = .php .html .htm .phtml .inc .php5 .php7\n"
		}
		s.Services = append(s.Services, php)
	}
	if spec.HasOwnApache() {
		fields := vhost.FieldsOf(u.Root, &spec.Site)
		if !spec.HasCache() {
			fields.Cache = ""
		}
		config, err := ApacheConfig(u.Paths, fields, u.SiteSocket(spec.PHPService()), s.Limits.Tasks)
		if err != nil {
			return nil, err
		}
		s.Revision = revision
		s.Services = append(s.Services, Service{Name: spec.ApacheService(), TLS: spec.Certificate != "", Client: u.WebUser, Workers: site.ApacheThreads, Config: config})
	}
	for _, p := range spec.Programs {
		copies := max(1, p.Copies)
		p.Directory, p.Copies = cmp.Or(p.Directory, s.Docroot), 0 // Adding a copy does not restart the others.
		p.Static = nil                                            // Only the web server needs these.
		svc := Service{Own: &p, Env: u.Environment(&spec.Site), Restarts: spec.Restarts, Localhost: spec.Localhost}
		svc.Config = strings.Join(spec.PHPSettings, "\n") // A program reads these when it starts.
		if p.Web && !p.Stopped {
			svc.Name, svc.Client = spec.ApplicationService(), u.WebUser
			s.Services = append(s.Services, svc)
		}
		for i := 0; i < copies && p.IsActiveWorker(); i++ {
			svc.Name = fmt.Sprint(s.Key, ".", p.Name, ".", i)
			s.Workers = append(s.Workers, svc)
		}
	}
	return s, nil
}

// File returns the path of a site's unit.
func (u Units) File(domain string) string {
	if domain == SelfTest {
		return filepath.Join(u.SiteRun, domain+".json")
	}
	return filepath.Join(u.SiteUnits, domain+".json")
}

// Read returns the stored unit of a site, or nil if there is none.
func (u Units) Read(domain string) (s *Site, err error) {
	if err := atomicfile.ReadJSON(u.File(domain), &s); err != nil {
		return nil, fault.Errorf("%s: %w", u.File(domain), err)
	}
	return s, nil
}

// Unknown returns the domains that have a unit or a pool in a shared PHP-FPM, and are not known.
func (u Units) Unknown(known func(domain string) bool) []string {
	domains := slices.AppendSeq(u.Domains(), maps.Keys(phpfpm.SharedPools(u.Root)))
	return slices.DeleteFunc(lists.Unique(domains), known)
}

// Put stores the units of sites, and returns when their sockets listen. Services that are no longer wanted stay;
// it reports whether there are any, for Trim. Repeating it is safe. The caller holds the lock of the sites.
func (u Units) Put(ctx context.Context, specs []site.Spec) (leftovers bool, err error) {
	installed, isolates := phpfpm.Installed(u.Root), false
	changes := map[string]*Site{}
	for i := range specs {
		spec := &specs[i]
		want, err := u.For(spec)
		if want != nil {
			err = phpfpm.CheckInstalled(installed, spec)
		}
		if err == nil && want != nil && spec.HasOwnApache() && !isolates {
			err, isolates = CheckApache(u.Root), true
		}
		if err != nil {
			return false, fault.Errorf("site %s: %w", spec.Domain, err)
		}
		stored, _ := u.Read(spec.Domain) // a damaged one is replaced
		if err := u.trackApplication(spec, stored); err != nil {
			return false, fault.Errorf("site %s: %w", spec.Domain, err)
		}
		if want == nil {
			_, err := os.Lstat(u.File(spec.Domain))
			leftovers = leftovers || err == nil
			continue
		}
		if stored != nil && stored.Key == want.Key {
			for _, old := range stored.Services {
				if !slices.ContainsFunc(want.Services, func(s Service) bool { return s.Name == old.Name }) {
					want.Services, leftovers = append(want.Services, old), true
				}
			}
		} else if err := os.RemoveAll(filepath.Join(u.SiteCache, want.Key)); err != nil {
			// User names and UIDs can be reused, so a deleted site may have left compiled scripts under this key.
			return false, fault.Errorf("site %s: %w", spec.Domain, err)
		}
		changes[spec.Domain] = want
	}
	return leftovers, u.store(ctx, changes)
}

// Trim removes the services that the sites no longer have, and the units of the unknown domains.
func (u Units) Trim(ctx context.Context, specs []site.Spec, unknown []string) (err error) {
	changes := map[string]*Site{}
	for _, domain := range unknown {
		changes[domain] = nil
	}
	for i := range specs {
		if changes[specs[i].Domain], err = u.For(&specs[i]); err != nil {
			return err
		}
	}
	return u.store(ctx, changes)
}

// store writes units by domain, removes those that are nil, and has the daemon load them.
func (u Units) store(ctx context.Context, changes map[string]*Site) error {
	var files []atomicfile.New
	var domains []string
	for domain, s := range changes {
		stored, err := atomicfile.ReadText(u.File(domain))
		switch {
		case err != nil:
		case s == nil && stored == "":
			continue
		case s == nil:
			err = atomicfile.Remove(u.File(domain))
		case stored != s.encode():
			files = append(files, atomicfile.New{Path: u.File(domain), Data: []byte(s.encode()), Mode: 0o600, UID: -1, GID: -1})
		}
		if err != nil {
			return err
		}
		domains = append(domains, domain) // even if it is unchanged: an earlier run may have been killed here
	}
	if domains == nil {
		return nil
	}
	if err := atomicfile.MkdirAll(u.SiteUnits, 0o700); err != nil {
		return err
	}
	if err := atomicfile.WriteAll(files); err != nil {
		return err
	}
	if err := u.load(ctx, domains); err != nil {
		return err
	}
	return u.loadCache(ctx, domains) // last, so that no page from the replaced programs is stored
}

func (s *Site) encode() string {
	text, _ := json.MarshalIndent(s, "", "\t") // numbers and texts
	return string(text) + "\n"
}

// Difference returns how the stored unit of a site differs from its spec, or "" if it does not.
func (u Units) Difference(spec *site.Spec) string {
	want, err := u.For(spec)
	if want != nil {
		err = phpfpm.Check(u.Root, spec)
	}
	stored, failed := atomicfile.ReadText(u.File(spec.Domain))
	switch err = errors.Join(err, failed); {
	case err != nil:
		return fault.Message(err)
	case want == nil && stored != "":
		return "its unit should not exist: " + u.File(spec.Domain)
	case want == nil:
		return ""
	case stored == "":
		return "its unit is missing: " + u.File(spec.Domain)
	case json.Valid([]byte(stored)) && !strings.Contains(stored, `"max_wait"`):
		if strings.Contains(spec.Pool, phpfpm.CurrentMark) { // otherwise it is replaced when the template is applied
			return "its unit is from an older version of iwx: " + u.File(spec.Domain)
		}
	case stored != want.encode():
		if old, _ := u.Read(spec.Domain); !old.Outdated() {
			return "its unit was changed: " + u.File(spec.Domain)
		}
	}
	return ""
}

// VHost returns the virtual host of a site as this server needs it. The manager renders it with the PHP socket of
// version 0.1, which stored virtual hosts have too. That path cannot be reused: the shared PHP-FPM deletes it
// when it gives up the site. web is nil if the text is for another web server.
func (u Units) VHost(web *vhost.Server, s *site.Site, text string) string {
	if s.PHP != "" {
		text = strings.ReplaceAll(vhost.WithRoot(u.Root, text), u.Root+s.PHPSocket(), u.SiteSocket(s.PHPService()))
		text = strings.ReplaceAll(text, "|fcgi://iwx-chunked", ChunkedSuffix+"|fcgi://iwx-site") // older versions lack that socket
	}
	text = throughCache(s, vhost.WithoutOlderRules(text))
	if web == nil {
		return text
	}
	return web.ThroughMount(text, s.Dir)
}

// Package drift finds the sites of this server that are no longer as they were applied. Inspector compares them once, and
// Watcher repeats that in a node's daemon. Neither repairs anything.
package drift

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/preflight/siteprobes"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/phpinstall"
	"iwx/lib/site/sftp"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/site/webconf"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Inspector checks whether the sites on a server are as they were set up. It changes nothing.
//
// iwx-site check asks each node for a report over its channel (cluster.SiteCheckService),
// and gets it with the node's next status. site.Digest compares it with the sites that the node
// should have, once the node has replayed the last entry about sites.
type Inspector struct {
	Server *local.Server
	Now    func() time.Time
	Wait   time.Duration // for other processes that change sites; 0: desired.LockWait
	Done   func() uint64 // returns cluster.Status.Done; nil on the manager
}

// Inspect checks the sites while nobody else changes them. If it cannot check something, the report
// has an Error. warnings are about the sites that are as they were set up, and still do not work well.
func (i *Inspector) Inspect(ctx context.Context) (r *site.Report, warnings []condition.Condition) {
	r, warnings = &site.Report{}, Notices(i.Server.Root)
	lock, err := daemon.WaitLock(ctx, i.Server.SiteLock, cmp.Or(i.Wait, desired.LockWait), "changing sites")
	if err != nil {
		r.Fail(err)
		return r, warnings
	}
	defer lock.Close()
	here, err := i.Server.Store.SitesHere(ctx)
	if err != nil {
		r.Fail(err)
		return r, warnings
	}

	// Changes of sites have to wait meanwhile, so limit the time. On a busy server, each home on
	// the shared storage takes some.
	limit := 20*time.Second + time.Duration(len(here))*100*time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	warnings = append(warnings, unreachableTargets(ctx, i.Server.Root, state.Specs(here))...)
	if err := i.inspect(ctx, r, here); err != nil {
		if ctx.Err() != nil {
			err = fault.New(fault.TimedOut, "checking the sites took longer than %s", limit.Round(time.Second))
		}
		r.Fail(err)
	}
	return r, warnings
}

// inspect compares this server with here, the sites that it has applied, and adds each difference to the
// report.
func (i *Inspector) inspect(ctx context.Context, r *site.Report, here []state.SiteHere) (err error) {
	if i.Done != nil {
		r.Done = i.Done()
	}
	specs := state.Specs(here)
	r.Sites, r.Digest, r.Access = len(specs), site.Digest(specs), site.AccessDigest(specs)
	intent, err := i.Server.Store.SiteIntent(ctx)
	if err != nil {
		return err
	}
	if intent != nil {
		r.Add(site.Drift{Description: fmt.Sprintf("an iwx-site command run by %s was interrupted; the next site change will clean up after it", intent.By)})
	}
	if !i.Server.IsManager() { // the manager checks its own modules when it needs them
		r.Modules = map[string][]string{}
		for _, web := range vhost.Find(i.Server.Root) {
			if web.Installed() {
				r.Modules[web.Name] = web.Modules(ctx)
			}
		}
		if r.MissingPrerequisites, err = MissingPrerequisites(ctx, i.Server); err != nil {
			return err
		}
		if err := unit.CheckApache(i.Server.Root); err != nil {
			r.NoOwnApache = fault.Message(err) + "; " + fault.HintOf(err)
		}
	}
	units := unit.On(i.Server.Root, nil)
	r.PHP, r.NoLimits = phpfpm.Installed(i.Server.Root), !units.HasSystemd()
	r.NoVarnish = !unit.HasVarnish()
	if why := units.WhyUncached(specs); why != "" {
		r.Add(site.Drift{Description: why, NotFixedBySync: true})
	}
	if why := cmp.Or(units.WhyStopped(), phpinstall.WhyStopped(i.Server.Root)); why != "" {
		r.Add(site.Drift{Description: why + ", so sites cannot run PHP: see its log"})
	}
	known := func(domain string) bool {
		return slices.ContainsFunc(specs, func(s site.Spec) bool { return s.Domain == domain })
	}
	for _, domain := range units.Unknown(known) {
		r.Add(site.Drift{Domain: domain, Description: "a unit does not belong to any site"})
	}
	for _, drift := range sftp.Differences(ctx, i.Server.Root, specs) {
		r.Add(drift)
	}
	webs, err := i.webs(ctx, r, here)
	if err != nil {
		return err
	}
	homes, err := i.homes(ctx, r, specs, webs)
	if err != nil {
		return err
	}
	i.quotas(r, specs, homes)
	site.MarkActive(specs, specs)
	users := account.Accounts{Root: i.Server.Root}.Database()
	shared, unitsOf := phpfpm.SharedPools(i.Server.Root), map[string]unit.Units{"": units}
	for name, web := range webs {
		unitsOf[name] = unit.On(i.Server.Root, web)
	}
	for n := range here {
		spec, name := &specs[n], here[n].WebServer
		i.inspectSite(r, users, spec, unitDifferences(unitsOf[name], webs[name], spec, shared[spec.Domain] != nil), homes[spec.Domain])
	}
	return nil
}

// inspectSite reports how a site's user and certificate differ from its spec, along with its results of
// unitDifferences and Inspector.homes.
func (i *Inspector) inspectSite(r *site.Report, users *account.Database, spec *site.Spec, served []string, home site.Drift) {
	differences, err := users.Differences(spec)
	if err != nil {
		r.Add(site.Drift{Domain: spec.Domain, Description: fault.Message(err), NotFixedBySync: true, Foreign: true})
	}
	for _, what := range differences {
		r.Add(site.Drift{Domain: spec.Domain, Description: what})
	}
	certificate := ""
	if spec.Certificate != "" {
		path := CertificatePath(i.Server.Certificates, spec.Certificate)
		if certificate = CertificateDifference(path, spec.Certificate); certificate == "" && spec.VHost != "" {
			if why := CertificateRefused(path); why != "" {
				r.Add(site.Drift{Domain: spec.Domain, Description: fmt.Sprintf("%s; replace it: iwx-site edit %s --tls-cert FILE --tls-key FILE", why, spec.Domain), NotFixedBySync: true})
			}
		}
	}
	for _, what := range append([]string{certificate}, served...) {
		if what != "" {
			r.Add(site.Drift{Domain: spec.Domain, Description: what})
		}
	}
	if home.Description != "" {
		// Only the manager makes homes.
		node := !i.Server.IsManager()
		r.Add(site.Drift{Domain: spec.Domain, Description: home.Description, NotFixedBySync: home.NotFixedBySync || node, All: home.All || node && !home.NotFixedBySync})
	}
}

// quotas reports sites whose quota on the file system differs from their spec. It checks only on a manager
// that can set quotas, and skips sites with a faulty home.
func (i *Inspector) quotas(r *site.Report, specs []site.Spec, homes map[string]site.Drift) {
	if !i.Server.IsManager() || !i.Server.Config.Storage.HasQuotas() {
		return
	}
	reported := false
	for n := range specs {
		s := &specs[n].Site
		if homes[s.Domain].Description != "" {
			continue
		}
		space, err := account.Homes{Root: i.Server.Root}.Space(s)
		switch {
		case err != nil && s.Quota > 0 && !reported: // the others are on the same file system
			reported = true
			r.Add(site.Drift{Description: "quotas are not enforced: " + fault.Message(err) + "; " + fault.HintOf(err), NotFixedBySync: true})
		case err == nil && space.Limit != s.Quota:
			r.Add(site.Drift{Domain: s.Domain, Description: "its quota was changed on the file system"})
		}
	}
}

// webs returns the web servers of the sites, by name; nil if one is not found. It reports the faults of
// each as a whole, and virtual hosts without a site.
func (i *Inspector) webs(ctx context.Context, r *site.Report, here []state.SiteHere) (map[string]*vhost.Server, error) {
	webs := map[string]*vhost.Server{}
	known := map[string]string{}
	for n := range here {
		name := here[n].WebServer
		known[here[n].Domain] = name
		if _, seen := webs[name]; seen || name == "" {
			continue
		}
		web, err := vhost.Named(i.Server.Root, name)
		if err != nil {
			r.Add(site.Drift{Description: fault.Message(err), NotFixedBySync: true})
		} else if err := web.TestConfig(ctx); ctx.Err() != nil {
			return nil, ctx.Err()
		} else if err != nil {
			r.Add(site.Drift{Description: fault.Message(err)})
		}
		if web != nil {
			stopped, err := web.WhyStopped(ctx)
			if err != nil {
				return nil, err
			}
			if stopped != "" {
				r.Add(site.Drift{Description: stopped, NotFixedBySync: true})
			}
			i.byHand(ctx, r, web, here)
			reload, err := i.Server.Store.Reload(ctx, cluster.KindWeb, name)
			if err != nil {
				return nil, err
			}
			if reload.Pending() {
				r.Reloading, r.ReloadFailed = true, reload.Tried >= reload.Requested || reload.Waits == state.WaitStopped
			}
			if reload.Waits == state.WaitStopped {
				r.Add(site.Drift{Description: name + " has not loaded the latest changes because another server's reload failed; see the iwx-queued journal on the manager", NotFixedBySync: true})
			}
		}
		webs[name] = web
	}
	if len(here) == 0 {
		return nil, i.leftovers(r, vhost.Find(i.Server.Root), nil)
	}
	servers := lists.Map(slices.Sorted(maps.Keys(webs)), func(name string) *vhost.Server { return webs[name] })
	return webs, i.leftovers(r, servers, known)
}

// leftovers reports the virtual hosts that belong to no site of their web server. known has the name of each
// site's web server, by domain.
func (i *Inspector) leftovers(r *site.Report, webs []*vhost.Server, known map[string]string) error {
	for _, web := range webs {
		if web == nil {
			continue
		}
		domains, err := web.UnknownSites(func(domain string) bool { return known[domain] == web.Name })
		if err != nil {
			return err
		}
		for _, domain := range domains {
			r.Add(site.Drift{Domain: domain, Description: "a virtual host does not belong to any site: " + web.File(domain)})
		}
	}
	return nil
}

// homes returns the faults of the homes, by domain, and reports those of the mounts through which
// web servers read them. It does not check homes on a share that is not healthy, and reports the
// share.
func (i *Inspector) homes(ctx context.Context, r *site.Report, specs []site.Spec, webs map[string]*vhost.Server) (map[string]site.Drift, error) {
	if len(specs) == 0 {
		return nil, nil
	}
	profile, err := desired.Desired(ctx, i.Server)
	if err != nil {
		return nil, err
	}
	var sick []string
	for _, health := range desired.Health(ctx, profile.Document, i.Now) {
		if health.State != converge.MountOK {
			sick = append(sick, health.Path)
			r.Add(site.Drift{Description: fmt.Sprintf("the share with the homes, %s, is %s", health.Path, health.State), NotFixedBySync: true, Share: true})
		}
	}
	var sites []*site.Site
	var healthy []site.Spec
	for n := range specs {
		below := func(share string) bool { return host.Within(specs[n].Dir, share) }
		if !slices.ContainsFunc(sick, below) {
			sites, healthy = append(sites, &specs[n].Site), append(healthy, specs[n])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(webs)) {
		for _, dir := range site.Parents(healthy) {
			if webs[name] == nil {
				continue
			}
			what, stays, err := webs[name].WhyUnmounted(ctx, dir)
			if err != nil {
				return nil, err
			}
			if what != "" {
				r.Add(site.Drift{Description: what, NotFixedBySync: stays})
			}
		}
	}
	return account.Homes{Root: i.Server.Root}.Differ(ctx, sites)
}

// CertificatePath returns the file of the certificate with that digest, and its key.
func CertificatePath(dir, digest string) string { return filepath.Join(dir, digest+".pem") }

// certificateMode is the mode of a certificate's file, which has the key too.
const certificateMode = 0o600

// CertificateRefused returns why web servers refuse the certificate in a file, "" if they load it.
// apache2 would end at its reload.
func CertificateRefused(path string) string {
	text, err := os.ReadFile(path)
	if err == nil {
		err = site.CheckPair(text)
	}
	if err != nil {
		return "web servers reject its certificate: " + fault.Message(err)
	}
	return ""
}

// CertificateDifference returns the fault of a certificate's file, "" if there is none.
func CertificateDifference(path, digest string) string {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "its certificate is missing: " + path
	case err != nil:
		return "its certificate: " + fault.Message(err)
	case info.Mode() != certificateMode:
		return fmt.Sprintf("its certificate is %s instead of a file readable only by root: %s", info.Mode(), path)
	}
	text, err := os.ReadFile(path)
	switch {
	case err != nil:
		return "its certificate: " + fault.Message(err)
	case site.PairDigest(text) != digest:
		return "its certificate was changed: " + path
	}
	return ""
}

// MissingPrerequisites returns warnings for programs that sites need, beside the web server, and that this
// server lacks. With --root, it looks below that directory.
func MissingPrerequisites(ctx context.Context, s *local.Server) (list []site.MissingPrerequisite, err error) {
	facts, err := host.Read(s.Root)
	if err != nil {
		return nil, err
	}
	// Check port 53 at the server's own address only: another program may have it at an address
	// for local use, such as libvirt's dnsmasq.
	if addr, found := facts.Find(s.Identity.Address); found {
		facts.Addresses = []host.Address{addr}
	}
	const limit = 5 * time.Second
	server := preflight.Host{
		Paths: host.Paths{Config: s.Paths.Config}, Sys: filepath.Join("/", s.Root), Facts: facts,
		DNS: s.Config.DNS, WebServer: s.Config.Site.WebServer, SiteProbes: siteprobes.Of,
	}
	for _, c := range server.PrerequisiteWarnings(ctx, limit) {
		list = append(list, site.MissingPrerequisite{Name: c.Name, Status: string(c.Status), Detail: c.Detail, Remedy: c.Remedy})
	}
	return list, nil
}

// byHand reports virtual hosts made by hand that get requests for sites, since they have the same
// name or are bound to an address.
func (i *Inspector) byHand(ctx context.Context, r *site.Report, web *vhost.Server, here []state.SiteHere) {
	existing, err := web.Existing()
	if err != nil {
		return // the server's own test reports it
	}
	var specs []site.Spec
	for n := range here {
		if here[n].WebServer != web.Name {
			continue
		}
		specs = append(specs, here[n].Spec)
		for _, name := range here[n].Names() {
			if by := existing.Serving(name); by != nil {
				r.Add(site.Drift{Domain: here[n].Domain, Description: fmt.Sprintf("%s is served twice; remove the other virtual host from %s", name, by.Files[0]), NotFixedBySync: true})
			}
		}
	}
	if what := web.AddressesDiffer(); what != "" {
		r.Add(site.Drift{Description: what})
	}
	for _, what := range ShadowingHosts(ctx, i.Server.Root, web, existing, specs) {
		r.Add(site.Drift{Description: what, NotFixedBySync: true})
	}
}

// ShadowingHosts returns a sentence for each virtual host made by hand that is bound to an address of this server,
// and so gets all requests to that address instead of the sites.
func ShadowingHosts(ctx context.Context, root string, web *vhost.Server, existing *webconf.Served, specs []site.Spec) (list []string) {
	bound := existing.Bound()
	if len(bound) == 0 {
		return nil
	}
	here, err := host.Addresses()
	if err != nil {
		return nil // without the addresses, nothing can be checked
	}
	isHere := func(addr netip.Addr) bool {
		addr = addr.Unmap()
		if addr.IsLoopback() { // only this server connects there, for example for the status page
			return root != ""
		}
		return slices.ContainsFunc(here, func(a host.Address) bool { return a.Addr() == addr })
	}
	for _, b := range bound {
		// A site is affected if it serves that port, and its own virtual host does not name the address.
		losesRequests := func(s site.Spec) bool {
			named := strings.Contains(s.VHost, b.Host) || // the site's template may name the address too
				strings.Contains(web.WithAddresses(s.VHost, existing.Shared()), net.JoinHostPort(b.Host, b.Port))
			return !s.Deleted && (b.Port != "443" || s.Certificate != "") && !named
		}
		if !slices.ContainsFunc(specs, losesRequests) {
			continue
		}
		const limit = 2 * time.Second
		limited, cancel := context.WithTimeout(ctx, limit)
		addrs, _ := net.DefaultResolver.LookupNetIP(limited, "ip", b.Host) // the server skips a name without addresses
		cancel()
		if !slices.ContainsFunc(addrs, isHere) {
			continue
		}
		instead := fmt.Sprintf("<VirtualHost *:%s>", b.Port)
		if web.Syntax == "nginx" {
			instead = "listen " + b.Port
		}
		list = append(list, fmt.Sprintf("all requests to %s go to the virtual host in %s instead of the sites; use %s there",
			net.JoinHostPort(b.Host, b.Port), b.File, instead))
	}
	return list
}

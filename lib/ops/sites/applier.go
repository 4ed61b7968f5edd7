package sites

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/sites/drift"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/crontab"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/sftp"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// applier brings the sites of this server to what specs say. On the manager and on a node it
// does the same, but only the manager makes homes: the nodes share them.
type applier struct {
	accounts     account.Accounts
	web          *vhost.Server                                            // nil where nothing serves sites
	reloads      reload.Limiter                                           // of it
	request      uint64                                                   // the last one for a reload; 0 before the first
	urgent       bool                                                     // reloads do not wait for the interval
	certificates string                                                   // their directory
	fetch        func(ctx context.Context, digest string) ([]byte, error) // returns a certificate that is not here
	homes        func(ctx context.Context, specs []site.Spec) error       // makes them after the accounts; nil on a node
	begun        map[string]site.Begun                                    // what sites take over, by domain; nil on a node
	store        *state.Store                                             // has the sites of this server
	warnf        func(format string, args ...any)

	newCertificate bool // a file of a certificate was written, which the web server has to load
}

// newApplier returns the applier of this server. web names its web server, "" where
// nothing serves sites. If this process is killed, the programs that it runs hold the lock
// until they have ended, so that no other process undoes what they still do.
func newApplier(server *local.Server, web string, lock *os.File) (a *applier, err error) {
	first, last := server.Config.Site.UIDs()
	a = &applier{
		accounts:     account.Accounts{Root: server.Root, Lock: lock, UIDs: site.UIDs{First: first, Last: last}},
		certificates: server.Certificates, store: server.Store, warnf: server.Warnf,
		reloads: reload.Limiter{Server: server, Now: server.Now},
	}
	if web == "" {
		return a, nil
	}
	a.web, err = vhost.Named(server.Root, web)
	return a, err
}

// apply makes the users, homes, SFTP logins, certificates, units and virtual hosts of this server match the
// specs. It also removes the virtual hosts and units of leftovers, which are domains without a site. It is
// idempotent. After an error, some steps may be done; the virtual hosts change all together or not at all.
func (a *applier) apply(ctx context.Context, specs []site.Spec, leftovers ...string) error {
	// Some files cover all sites of the server, so merge the specs into the stored sites.
	read := a.store.NamesHere
	if slices.ContainsFunc(specs, func(s site.Spec) bool { return s.Deleted || s.Suspended }) {
		read = a.store.SiteOutlines // lockOut needs their users
	}
	outlines, err := read(ctx)
	if err != nil {
		return err
	}
	withKeys, err := a.store.SitesWithKeys(ctx)
	if err != nil {
		return err
	}
	formerLogins := state.Specs(withKeys)
	logins := mergeSpecs(mergeSpecs(slices.Clone(outlines), formerLogins), specs)
	sites := mergeSpecs(outlines, specs)
	remaining := slices.DeleteFunc(slices.Clone(specs), func(s site.Spec) bool { return s.Deleted })
	site.MarkActive(remaining, sites)
	site.MarkActive(logins, sites)
	if err := a.accounts.Ensure(ctx, remaining...); err != nil {
		return err
	}
	if a.homes != nil {
		if err := a.homes(ctx, specs); err != nil {
			return err
		}
	}
	warning, err := sftp.Put(ctx, a.accounts.Root, logins)
	if err != nil {
		return err
	}
	if warning != "" {
		a.warnf("%s", warning)
	}
	if err := sftp.EndSessions(ctx, a.accounts.Root, sftp.Revoked(formerLogins, specs)); err != nil {
		return err
	}
	if err := a.writeCertificates(ctx, specs); err != nil {
		return err
	}

	// A virtual host needs the sockets of its services, so those come first.
	units := a.units()
	oldServices, err := units.Put(ctx, specs)
	if err != nil {
		return err
	}
	if why := units.WhyUncached(specs); why != "" {
		a.warnf("%s", why)
	}
	domains, shared := slices.Concat(slices.Collect(maps.Keys(domainsOf(specs))), leftovers), phpfpm.SharedPools(units.Root)
	oldServices = oldServices || len(leftovers) > 0 || slices.ContainsFunc(domains, func(domain string) bool { return shared[domain] != nil })
	anyDeleted := slices.ContainsFunc(specs, func(s site.Spec) bool { return s.Deleted })
	if err := a.serve(ctx, specs, sites, leftovers, a.urgent || anyDeleted || oldServices); err != nil {
		return err
	}

	// Services, mounts and users can go once the web server no longer uses them.
	if anyDeleted || oldServices {
		if err := a.reload(ctx, reload.UntilLoaded); err != nil {
			return err
		}
	}
	if oldServices {
		if slices.ContainsFunc(specs, func(s site.Spec) bool { return !s.Deleted && !s.Suspended }) {
			_ = wait.Sleep(ctx, handOver) // the next step notices an interrupt
		}
		if err := errors.Join(units.Trim(ctx, specs, leftovers), phpfpm.RemoveSharedPools(ctx, units.Root, domains)); err != nil {
			return err
		}
	}
	if anyDeleted && a.web != nil {
		if err := a.web.UnmountSites(ctx); err != nil {
			return err
		}
	}
	if err := a.lockOut(ctx, specs, sites); err != nil || !anyDeleted {
		return err
	}
	// Users who are gone cannot log in by SFTP either.
	_, err = sftp.Put(ctx, a.accounts.Root, slices.DeleteFunc(logins, func(s site.Spec) bool { return s.Deleted }))
	return err
}

// handOver is how long the web server's previous workers get to pass their last requests to a service that was replaced.
const handOver = time.Second

func (a *applier) units() unit.Units { return unit.On(a.accounts.Root, a.web) }

// serve writes the virtual hosts of the specs, removes those of the leftovers, and requests a reload of the
// web server. sites has all sites of this server, at least in outline. An urgent reload does not wait for the
// interval.
func (a *applier) serve(ctx context.Context, specs, sites []site.Spec, leftovers []string, urgent bool) error {
	if a.web == nil || len(specs)+len(leftovers) == 0 {
		return nil
	}
	if err := a.web.MountSites(ctx, site.Parents(specs)...); err != nil {
		return err
	}
	log, err := a.web.Log(slices.ContainsFunc(sites, func(s site.Spec) bool { return !s.Deleted }))
	if err != nil {
		return err
	}
	names, err := a.web.OtherNames(sites)
	if err != nil {
		return err
	}
	refusals, err := a.web.WithoutHTTPS(sites)
	if err != nil {
		return err
	}
	changes := append(a.changes(specs, leftovers), log, names, refusals)

	// Skip the reload if nothing changes for the web server, as with a new SSH key.
	last, err := a.store.Reload(ctx, cluster.KindWeb, a.web.Name)
	if err != nil || !last.Pending() && !a.newCertificate && len(a.web.Missing(changes)) == 0 && a.web.AddressesDiffer() == "" {
		return err
	}
	a.request, err = a.reloads.Change(ctx, cluster.KindWeb, a.web.Name, urgent, func() error { return a.web.Put(ctx, changes) })
	return err
}

// mergeSpecs returns sites with the specs added, or in place of the sites with the same domains. It modifies
// sites.
func mergeSpecs(sites, specs []site.Spec) []site.Spec {
	changed := domainsOf(specs)
	return append(slices.DeleteFunc(sites, func(s site.Spec) bool { return changed[s.Domain] }), specs...)
}

// lockOut removes the users of deleted sites, and ends the processes of deleted and suspended ones. sites has
// all sites of this server. A user that another site has too is kept, and its processes go on if that site is
// active: a node may not know yet that the former site is deleted. A user that existed before an undone
// import gets its former home and shell back.
func (a *applier) lockOut(ctx context.Context, specs, sites []site.Spec) error {
	inUse, active := map[uint32]bool{}, map[uint32]bool{} // users, by id
	for i := range sites {
		if !sites[i].Deleted {
			inUse[sites[i].UID] = true
			active[sites[i].UID] = active[sites[i].UID] || !sites[i].Suspended
		}
	}
	for i := range specs {
		spec := specs[i]
		formerUser := a.begun[spec.Domain].FormerUser
		switch {
		case active[spec.UID]:
			gone := spec.Suspended
			if spec.Deleted { // After a rename, its jobs belong to the site with the new name.
				withJobs, err := a.store.SitesWithJobs(ctx)
				if err != nil {
					return err
				}
				gone = !slices.ContainsFunc(mergeSpecs(state.Specs(withJobs), specs), func(s site.Spec) bool {
					return !s.Deleted && s.UID == spec.UID && s.CreatedAt.Equal(spec.CreatedAt)
				})
			}
			if gone {
				crontab.KillJobs(&spec.Site, unit.Processes(func(uid uint32) bool { return uid == spec.UID })[spec.UID])
			}
			continue
		case inUse[spec.UID] && spec.Deleted: // only suspended sites are left
			spec.Deleted, spec.Suspended = false, true
			if err := a.accounts.Ensure(ctx, spec); err != nil {
				return err
			}
		case inUse[spec.UID]:
		case formerUser != nil: // the user was there before the site
			spec.Deleted, spec.Suspended, spec.Home, spec.Shell = false, false, formerUser.Home, formerUser.Shell
			if err := a.accounts.Ensure(ctx, spec); err != nil {
				return err
			}
			continue
		default:
			if err := a.accounts.Remove(ctx, spec); err != nil {
				return err
			}
		}
		if spared := a.accounts.End(ctx, &spec); spared != "" {
			a.warnf("processes of user %s are still running: %s", spec.User, spared)
		}
	}
	return nil
}

// domainsOf returns the domains of specs.
func domainsOf(specs []site.Spec) map[string]bool {
	domains := make(map[string]bool, len(specs))
	for i := range specs {
		domains[specs[i].Domain] = true
	}
	return domains
}

// checkModules fails if the web server lacks a module that the virtual hosts of the specs need.
func (a *applier) checkModules(ctx context.Context, specs []site.Spec) error {
	if a.web == nil {
		return nil
	}
	return a.web.CheckModules(ctx, a.changes(specs, nil))
}

// changes returns the virtual hosts to write for the specs. Deleted sites and the leftover domains get an empty
// text, which removes their virtual hosts.
func (a *applier) changes(specs []site.Spec, leftovers []string) []vhost.Change {
	list, units := make([]vhost.Change, len(specs)), a.units()
	for i := range specs {
		list[i] = vhost.Change{Domain: specs[i].Domain, Text: units.VHost(a.web, &specs[i].Site, specs[i].VHost), Replaced: a.begun[specs[i].Domain].Replaced}
		if specs[i].Deleted {
			list[i].Text = ""
		}
	}
	for _, domain := range leftovers {
		list = append(list, vhost.Change{Domain: domain})
	}
	return list
}

// reload blocks until the web server has loaded what was applied. Unless patient, it leaves that to
// the daemon where it would be the second reload in an interval.
func (a *applier) reload(ctx context.Context, patient bool) error {
	if a.web == nil {
		return nil
	}
	return a.reloads.Wait(ctx, cluster.KindWeb, a.web.Name, a.request, patient)
}

// leftovers returns the domains for which iwx has written a virtual host or a unit here, and for which
// known returns false.
func (a *applier) leftovers(known func(domain string) bool) ([]string, error) {
	pools := a.units().Unknown(known)
	if a.web == nil {
		return pools, nil
	}
	hosts, err := a.web.UnknownSites(known)
	return lists.Unique(append(hosts, pools...)), err
}

// writeCertificates writes the certificates of the specs that are missing here, or differ.
func (a *applier) writeCertificates(ctx context.Context, specs []site.Spec) error {
	for i := range specs {
		if err := a.writePin(&specs[i]); err != nil {
			return err
		}
		has, err := a.writeCertificate(ctx, &specs[i])
		if err == nil && !has {
			err = fault.Hint(fault.New(fault.Failed, "certificate %s for %s has been lost", specs[i].Certificate, specs[i].Domain),
				"iwx-site edit %s --tls-cert FILE --tls-key FILE", specs[i].Domain)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// writePin writes the pinned certificate of a site's proxy target. It stays for as long as a virtual host names it.
func (a *applier) writePin(spec *site.Spec) error {
	digest := spec.ProxyTrust.PinDigest()
	if digest == "" || spec.Deleted {
		return nil
	}
	path := drift.CertificatePath(a.certificates, digest)
	if text, _ := atomicfile.ReadText(path); text == spec.ProxyTrust.Pinned {
		return nil
	}
	if err := atomicfile.MkdirAll(a.certificates, 0o700); err != nil {
		return err
	}
	a.newCertificate = true
	return atomicfile.Write(path, []byte(spec.ProxyTrust.Pinned), 0o600)
}

// writeCertificate writes the certificate of a site, if it is missing here or differs. It reports
// false if the manager does not have that certificate any more.
func (a *applier) writeCertificate(ctx context.Context, spec *site.Spec) (has bool, err error) {
	if spec.Certificate == "" || spec.Deleted {
		return true, nil
	}
	path := drift.CertificatePath(a.certificates, spec.Certificate)
	if drift.CertificateDifference(path, spec.Certificate) == "" {
		return true, nil
	}
	pem, err := a.fetch(ctx, spec.Certificate)
	if err != nil {
		return false, fault.Errorf("certificate of %s: %w", spec.Domain, err)
	}
	if pem == nil {
		return false, nil
	}
	if site.PairDigest(pem) != spec.Certificate {
		return false, fault.Errorf("certificate of %s: the manager did not send the expected certificate %s", spec.Domain, spec.Certificate)
	}
	if err := atomicfile.MkdirAll(a.certificates, 0o700); err != nil {
		return false, err
	}
	a.newCertificate = true
	return true, atomicfile.Write(path, pem, 0o600)
}

// checkCertificate fails if the web server would not load the certificate of a site.
func (a *applier) checkCertificate(spec *site.Spec) error {
	if spec.Certificate == "" || spec.Deleted || a.web == nil {
		return nil
	}
	if why := drift.CertificateRefused(drift.CertificatePath(a.certificates, spec.Certificate)); why != "" {
		return fault.Hint(fault.New(fault.Failed, "site %s: %s", spec.Domain, why),
			"on the manager, run iwx-site edit %s with --tls-cert FILE --tls-key FILE, or with --tls none", spec.Domain)
	}
	return nil
}

// pruneCertificates removes the certificate files that no site of this server uses. It keeps those that the web
// server's configuration still names, as after a virtual host was restored. Repeating it is safe.
func (a *applier) pruneCertificates(ctx context.Context) error {
	entries, err := os.ReadDir(a.certificates)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	sites, err := a.store.SiteOutlines(ctx)
	if err != nil {
		return err
	}
	used := lists.Set(lists.Map(sites, func(s site.Spec) string { return s.Certificate }))
	for _, e := range entries {
		// Other files are unfinished: the process that wrote them was killed.
		digest, complete := strings.CutSuffix(e.Name(), ".pem")
		if complete && used[digest] {
			continue
		}
		if complete && a.web != nil {
			if uses, failed := a.web.Uses(digest); uses || failed != nil {
				err = errors.Join(err, failed)
				continue
			}
		}
		err = errors.Join(err, os.Remove(filepath.Join(a.certificates, e.Name())))
	}
	return err
}

// Package renewal has a certificate authority issue the certificates of sites, and gives them to all servers. iwx-acme talks
// to the authority, through package certorder. Each new certificate is a change of the sites.
//
// iwx-queued runs iwx-site renew when a certificate is due. attempt.go decides what to order, route.go how each name is
// validated, and order.go carries it out. A new certificate is stored before anything else happens, so that a run that
// is killed does not request it again.
package renewal

import (
	"cmp"
	"context"
	"encoding/pem"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/site/certorder"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// Urgency says when Renew asks the authority for a certificate.
type Urgency int

const (
	WhenDue Urgency = iota
	Now             // also soon after a failure
	Anew            // even if the authority does not suggest it
)

// Due does the periodic work for sites. It finishes deletions that had to wait, as for Redis or a node that was
// down, and renews the certificates that are due. Repeating it is safe.
func Due(ctx context.Context, server *local.Server) error {
	due, err := server.Store.ACMEDue(ctx, server.Config.ACME.Directory, server.Now())
	if err != nil {
		return err
	}
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(rows, func(row state.SiteRow) bool { return row.Deleted }) {
		if err := sites.CheckShare(ctx, server); err != nil { // a share that hangs would block the lock
			return err
		}
		var editor *sites.Editor
		if editor, err = sites.Lock(ctx, server); err == nil { // Lock finishes the deletions
			editor.Unlock()
		}
	}
	return errors.Join(err, renew(&renewal{Server: server, ctx: ctx, onlyNews: true}, due))
}

// renewal renews certificates.
type renewal struct {
	*local.Server
	ctx      context.Context
	urgency  Urgency
	onlyNews bool // do not repeat the errors of earlier runs
	router   func() (*router, error)
	outages  atomic.Int32                     // how many orders in a row have found the authority down
	outage   atomic.Pointer[certorder.Result] // the last one
}

// certificate is the certificate of one site in a renewal.
type certificate struct {
	state.ACMECertificate
	lock *os.File // keeps other processes from asking for it
	pair *site.Pair
	err  error
}

// Renew has the authority issue the certificates of sites, and gives them to all servers. A failure of
// one site does not stop the others. Repeating it is safe.
func Renew(ctx context.Context, server *local.Server, domains []string, urgency Urgency) error {
	return renew(&renewal{Server: server, ctx: ctx, urgency: urgency}, domains)
}

func renew(r *renewal, domains []string) error {
	if len(domains) == 0 {
		return nil
	}
	ctx, server := r.ctx, r.Server
	r.router = sync.OnceValues(r.newRouter)
	// A certificate that cannot be stored would be asked for again, up to the authority's limits.
	if err := server.Store.MayAppend(ctx); err != nil {
		return err
	}
	if err := sites.CheckShare(ctx, server); err != nil {
		return err
	}

	// Remove the challenge files that killed runs have left on the share.
	cleaning, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_ = onShare(cleaning, func() error { // the next run tries again
		dir := filepath.Join(server.Root, sites.Share(server), sites.ChallengesName)
		files, err := os.ReadDir(dir)
		for _, file := range files {
			const old = time.Hour // longer than an order takes
			if info, err := file.Info(); err == nil && wait.Since(info.ModTime(), server.Now()) > old {
				_ = os.Remove(filepath.Join(dir, file.Name()))
			}
		}
		return err
	})

	// Ask for several at the same time.
	todo, done := make(chan string, len(domains)), make(chan *certificate, len(domains))
	for _, domain := range domains {
		todo <- domain
	}
	close(todo)
	const workers = 8
	for range min(workers, len(domains)) {
		go func() {
			for domain := range todo { // once c has ended, without asking
				done <- r.renewOne(domain)
			}
		}()
	}

	// Install them in batches: each is one change of the sites.
	var wrong fault.List
	for left := len(domains); left > 0; {
		batch := []*certificate{<-done}
		if left > 1 {
			_ = wait.Sleep(ctx, server.Config.Site.ReloadInterval)
		}
		for len(done) > 0 {
			batch = append(batch, <-done)
		}
		left -= len(batch)
		r.install(batch)
		for _, cert := range batch {
			if cert.err != nil {
				err := fault.Errorf("certificate of %s: %w", cert.Domain, cert.err)
				if cert.Failures > 0 {
					err = fault.Hint(err, "%siwx-queued will retry; to retry now: iwx-site renew %s", cert.Hints(), cert.Domain)
				}
				wrong.Add(err)
			}
			if cert.lock != nil {
				cert.lock.Close()
			}
		}
	}
	return wrong.Join()
}

// onShare calls f, which works with files on the share. It returns when ctx is done although the share hangs:
// then f goes on.
func onShare(ctx context.Context, f func() error) error {
	_, err := input.Wait(ctx, func() (struct{}, error) { return struct{}{}, f() })
	return err
}

// renewOne renews the certificate of a site at the authority, if that is due or r.urgency demands it, and
// saves the result and the time of the next try. It does not install the certificate. It returns the
// certificate with its error, and with the site's renewal lock, which the caller has to close.
func (r *renewal) renewOne(domain string) *certificate {
	cert := &certificate{ACMECertificate: state.ACMECertificate{Domain: domain}}
	if cert.lock, cert.err = daemon.WaitLock(r.ctx, filepath.Join(r.Run, "acme", domain), sites.LockWait, "renewing the certificate"); cert.err != nil {
		return cert
	}
	if cert.err = r.removeChallengeRecords(r.ctx, domain); cert.err != nil { // DNS records of a killed run
		return cert
	}
	row, err := r.Store.SiteNamed(r.ctx, domain)
	if err != nil || row == nil || row.Deleted || row.Challenges == "" {
		cert.err = err
		return cert
	}
	if cert.ACMECertificate, cert.err = r.Store.ACMECertificate(r.ctx, domain); cert.err != nil {
		return cert
	}
	var installed []byte
	if row.Certificate != "" {
		if installed, cert.err = r.Store.SiteCertificate(r.ctx, row.Certificate); cert.err != nil {
			return cert
		}
	}

	// Go on for a moment after r.ctx ends: a certificate that the authority is about to issue would be
	// lost, and asked for again.
	const grace = 8 * time.Second // less than iwx-queued waits
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.ctx))
	defer cancel()
	defer context.AfterFunc(r.ctx, func() { time.AfterFunc(grace, cancel) })()
	a := &attempt{certificate: cert, world: &orders{renewal: r, ctx: ctx, site: &row.Site}, names: row.Names(), directory: r.Config.ACME.Directory, urgency: r.urgency, now: r.Now}
	a.chooseCurrent(installed, row.Certificate)
	if r.urgency == WhenDue && a.current != nil && !a.foreign && a.Failures == 0 && a.Waits(row.Aliases, a.directory, r.Now()) {
		return cert
	}
	last := cert.Digest
	if a.run(); ctx.Err() != nil {
		cert.pair, cert.err = nil, ctx.Err()
		return cert
	}
	if cert.Digest != last {
		cert.Replaced = row.Certificate
	}
	if r.onlyNews && !a.acted {
		cert.err = nil
	}
	cert.err = errors.Join(cert.err, r.Store.SaveACMECertificate(ctx, &cert.ACMECertificate))
	if cert.Failures > 0 && r.providersChanged() { // Saving may have overwritten the request to look again.
		cert.Next = r.Now()
		cert.err = errors.Join(cert.err, r.Store.SaveACMECertificate(ctx, &cert.ACMECertificate))
	}
	return cert
}

// install gives the certificates to their sites on all servers, in one change. If that fails, it tries each
// alone, so that one site does not block the others. It records a failure in the certificate.
func (r *renewal) install(batch []*certificate) {
	batch = slices.DeleteFunc(slices.Clone(batch), func(cert *certificate) bool { return cert.pair == nil })
	if len(batch) == 0 {
		return
	}
	err := r.change(batch)
	if err == nil {
		return
	}
	if len(batch) > 1 {
		for i := range batch {
			r.install(batch[i : i+1])
		}
		return
	}
	a := &attempt{certificate: batch[0], now: r.Now}
	if a.Failed == nil {
		a.Failed = map[string]certorder.Failure{}
	}
	a.fail(certorder.WholeOrder, certorder.ProblemOf(err), time.Time{}, sight{})
	a.schedule()
	batch[0].err = errors.Join(err, r.Store.SaveACMECertificate(r.ctx, &batch[0].ACMECertificate))
}

// change commits one change that gives the sites their new certificates, all or none. It skips sites that were
// deleted, no longer use the authority, or have the certificate already.
func (r *renewal) change(list []*certificate) error {
	if err := sites.CheckShare(r.ctx, r.Server); err != nil { // it may hang since, and then nobody could change sites
		return err
	}
	editor, err := sites.Lock(r.ctx, r.Server)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	p := plan.New(r.ctx, editor)
	ch := p.Change
	ch.Routine = true
	var domains []string
	for _, cert := range list {
		row, err := r.Store.SiteNamed(r.ctx, cert.Domain)
		if err != nil {
			return err
		}
		digest := cert.pair.Digest
		if row == nil || row.Deleted || row.Challenges == "" || row.Certificate == digest {
			continue
		}
		domains = append(domains, row.Domain)
		ch.Certificates[digest] = cert.pair.PEM
		if spec, replaced := renewed(row.Spec, digest); replaced {
			ch.Specs = append(ch.Specs, spec)
			continue
		}
		// The path of the certificate cannot just be replaced, so render the site again.
		s := row.Site
		s.Certificate = digest
		if err := p.Update(row, s); err != nil {
			return err
		}
	}
	if len(domains) == 0 {
		return nil
	}
	const awaited = false // the nodes reload in their interval
	op, err := editor.Commit(r.ctx, ch, awaited)
	if err == nil {
		r.Notef("new certificate for %s; queued as %d", human.JoinAtMost(domains, 5), op.Seq)
	}
	return err
}

// renewed returns a spec with another certificate for its virtual host. The
// template may have changed since, so everything else stays. It reports false if the site has to be
// rendered again: its virtual host uses none, or an earlier version of iwx has lost its pool of PHP-FPM.
func renewed(spec site.Spec, digest string) (site.Spec, bool) {
	old := spec.Certificate
	if old == "" || !strings.Contains(spec.VHost, old) || spec.PHP != "" && spec.Pool == "" {
		return spec, false
	}
	spec.Certificate, spec.VHost = digest, strings.ReplaceAll(spec.VHost, old, digest)
	return spec, true
}

// Await implements --wait for sites with --tls auto: it obtains their certificates, and blocks until every
// web server presents them. It returns at once unless the flags w ask to wait.
func Await(c context.Context, server *local.Server, specs []site.Spec, w await.Flags) error {
	var domains []string
	for i := range specs {
		if specs[i].Challenges != "" && !specs[i].Deleted {
			domains = append(domains, specs[i].Domain)
		}
	}
	if !w.Wanted() || len(domains) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(c, cmp.Or(w.Timeout, local.Forever))
	defer cancel()
	err := Renew(ctx, server, domains, WhenDue)
	for _, domain := range domains {
		if err != nil {
			break
		}
		err = (&renewal{Server: server}).awaitServers(ctx, "web server", nil, func(ctx context.Context, addr netip.Addr) (string, error) {
			row, err := server.Store.SiteNamed(ctx, domain) // the certificate may be renewed meanwhile
			if err != nil || row == nil || row.Deleted || row.Challenges == "" {
				return "", err // there is nothing to wait for any more
			}
			text, err := server.Store.SiteCertificate(ctx, row.Certificate)
			if err != nil {
				return "", err
			}
			leaf, _ := pem.Decode(text)
			if leaf == nil {
				return "has no certificate for " + domain, nil
			}
			return probeCertificate(ctx, addr, domain, leaf.Bytes)
		})
	}
	if errors.Is(err, context.DeadlineExceeded) && c.Err() == nil {
		return fault.Hint(fault.New(fault.TimedOut, "timed out after %s: some servers still do not have the certificate", human.Duration(w.Timeout)), "iwx-site check")
	}
	return err
}

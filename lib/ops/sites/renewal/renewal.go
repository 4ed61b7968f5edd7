// Package renewal has a certificate authority issue the certificates of sites, and gives them to all servers. iwx-acme talks
// to the authority, by package acme. Each new certificate is a change of the sites.
package renewal

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/site/acme"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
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
	due, err := server.Store.ACMEDue(ctx, server.Now())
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
	return errors.Join(err, Renew(ctx, server, due, WhenDue))
}

// renewal renews certificates.
type renewal struct {
	*local.Server
	ctx     context.Context
	urgency Urgency
	refused atomic.Int32                // how many certificates in a row have got a general error
	refusal atomic.Pointer[acme.Result] // the last one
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
	if len(domains) == 0 {
		return nil
	}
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
	r := &renewal{Server: server, ctx: ctx, urgency: urgency}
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
				wrong.Add(fault.Errorf("certificate of %s: %w", cert.Domain, cert.err))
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
	if cert.err = r.removeChallengeRecords(r.ctx, domain, r.Now); cert.err != nil { // DNS records of a killed run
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
	now := r.Now()
	tooEarly := cert.Waits(row.Aliases, now)
	cert.Aliases = row.Aliases
	if cert.PEM != nil {
		cert.pair, _ = site.ParsePair(cert.PEM, cert.PEM, row.Names(), now) // nil: it has expired, or is for other names
	}
	switch {
	// Unless it is urgent, wait for the time of the next try: keep a valid certificate, or repeat the last
	// error.
	case r.urgency > WhenDue:
	case cert.pair != nil && tooEarly:
		return cert
	case cert.Failures > 0 && tooEarly:
		cert.err = errors.New(cert.Error)
		return cert
	}

	// Go on for a moment after r.ctx ends: a certificate that the authority is about to issue would be
	// lost, and asked for again.
	const grace = 8 * time.Second // less than iwx-queued waits
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.ctx))
	defer cancel()
	defer context.AfterFunc(r.ctx, func() { time.AfterFunc(grace, cancel) })()
	result, err := r.ask(ctx, row, cert.pair)
	now = r.Now()
	if err == nil {
		err = cert.recordAnswer(result, row.Names(), now)
	}
	if ctx.Err() != nil {
		cert.err = ctx.Err()
		return cert
	}
	if err != nil {
		cert.fail(err, now)
		if result != nil && result.Retry.After(cert.Next) {
			cert.Next = result.Retry
		}
	}
	if latest := now.Add(state.ACMELongest); cert.Next.After(latest) {
		cert.Next = latest
	}
	cert.err = errors.Join(cert.err, r.Store.SaveACMECertificate(ctx, &cert.ACMECertificate))
	return cert
}

// recordAnswer records the authority's answer: the new certificate, if there is one, and when to ask again.
// It fails if the answer is an error, or the certificate is not valid for the names.
func (cert *certificate) recordAnswer(result *issued, names []string, now time.Time) error {
	if result.Error != "" {
		return errors.New(result.Error)
	}
	if result.Certificate != nil {
		pair, err := site.ParsePair(result.Certificate, result.key, names, now)
		if err != nil {
			return fault.Errorf("the certificate authority issued an unusable certificate: %w", err)
		}
		cert.pair, cert.PEM, cert.Digest = pair, pair.PEM, pair.Digest
	}
	cert.Next, cert.Failures, cert.Error = result.Next, 0, ""
	return nil
}

// fail records a failure.
func (cert *certificate) fail(err error, now time.Time) {
	cert.Failures++
	cert.err, cert.Error, cert.Next = err, fault.Message(err), now.Add(acme.Pause(cert.Failures))
}

// issued is the authority's answer, and the key of the certificate.
type issued struct {
	*acme.Result
	key []byte // PEM
}

// ask orders a certificate with a new key for a site. If the site has a valid certificate, current, the
// authority is first asked whether to renew it, and the result may have none. ask saves the ACME account too.
func (r *renewal) ask(ctx context.Context, row *state.SiteRow, current *site.Pair) (*issued, error) {
	// After several general errors in a row, repeat the last one without asking. They mean a rate limit of the
	// account, which more requests would prolong, or an authority that is down, which costs 30 s each time.
	const maxRefusals = 3
	if r.refused.Load() >= maxRefusals {
		return &issued{Result: r.refusal.Load()}, nil
	}
	keyDER, err := newKey()
	if err != nil {
		return nil, err
	}
	key, err := x509.ParsePKCS8PrivateKey(keyDER)
	if err != nil {
		return nil, err
	}
	order := &acme.Order{Directory: r.Config.ACME.Directory, Email: r.Config.ACME.Email}
	if order.Request, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: site.CertificateNames(row.Names())}, key); err != nil {
		return nil, err
	}
	if current != nil && r.urgency < Anew {
		order.Current = current.PEM[:strings.Index(string(current.PEM), "-----BEGIN PRIVATE KEY")]
	}
	if order.Key, order.Account, err = r.Store.ACMEAccount(ctx, order.Directory, newKey); err != nil {
		return nil, err
	}
	// Fail now if the disk is full, and not when there is a certificate to store.
	if err = r.Store.SaveACMEAccount(ctx, order.Directory, order.Account); err != nil {
		return nil, err
	}
	if order.Account == "" && r.Config.ACME.EAB != "" {
		text, err := input.ReadFile(ctx, filepath.Join(r.Root, r.Config.ACME.EAB), 1<<20)
		if err == nil {
			order.KeyID, order.HMAC, err = acme.ParseEAB(input.Text(text))
		}
		if err != nil {
			return nil, fault.Errorf("acme.eab, %s: %w", r.Config.ACME.EAB, err)
		}
	}
	result, err := r.placeOrder(ctx, row, order)
	if err != nil {
		return nil, err
	}
	if result.Account != order.Account && result.Account != "" {
		err = r.Store.SaveACMEAccount(ctx, order.Directory, result.Account)
	}
	if result.AffectsAll {
		r.refusal.Store(result)
		r.refused.Add(1)
	} else {
		r.refused.Store(0)
	}
	return &issued{result, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})}, err
}

// newKey returns a new key in PKCS #8.
func newKey() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	return x509.MarshalPKCS8PrivateKey(key)
}

// placeOrder has the program iwx-acme carry out an ACME order. It answers the authority's challenges with a
// file on the share or a DNS record, waits until all servers serve the answer, and removes the answers at the
// end.
func (r *renewal) placeOrder(ctx context.Context, row *state.SiteRow, order *acme.Order) (*acme.Result, error) {
	const limit, answerLimit = 10 * time.Minute, 2 * time.Minute // a new site has to reach the nodes first
	ctx, cancel := fault.WithTimeout(ctx, limit, "asking "+order.Directory)
	defer cancel()
	if order.Current == nil {
		// The authority looks up the names of a new site, whose zone iwx-queued may not have served yet.
		// If BIND fails here, the names can still be in DNS elsewhere.
		if err := r.serveZones(ctx, r.Now); err != nil {
			r.Warnf("the zone of %s may not be served yet: %v", row.Domain, err)
		}
	}
	var stderr strings.Builder
	defer func() {
		for line := range strings.Lines(stderr.String()) {
			r.Notef("%s", line)
		}
	}()
	agent, err := startAgent(ctx, r.Server, &stderr)
	if err != nil {
		return nil, err
	}
	defer agent.Close()
	var files []string
	defer func() {
		const limit = 10 * time.Second
		later, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		defer cancel()
		_ = onShare(later, func() error { // if it fails, a later run does it
			for _, file := range files {
				_ = os.Remove(file)
			}
			return nil
		})
		if err := r.removeChallengeRecords(ctx, row.Domain, r.Now); err != nil {
			r.Warnf("the ACME challenge records for %s will remain in DNS for a while: %v", row.Domain, err)
		}
	}()
	result, err := order.Place(ctx, agent, func(ctx context.Context, ch *acme.Challenge) error {
		ctx, cancel := context.WithTimeout(ctx, answerLimit)
		defer cancel()
		if ch.DNS {
			return r.answerByDNS(ctx, &row.Site, ch)
		}
		if !slices.Contains(row.Names(), ch.Domain) {
			return fault.New(fault.Failed, "the certificate authority asked for %q, which is not one of the site's names", ch.Domain)
		}
		file := filepath.Join(r.Root, row.Challenges, ch.Token)
		files = append(files, file)
		err := onShare(ctx, func() error {
			if err := atomicfile.MkdirAll(filepath.Dir(file), 0o755); err != nil {
				return err
			}
			return atomicfile.Write(file, []byte(ch.Text), 0o644)
		})
		if err != nil {
			return err
		}
		return r.awaitServers(ctx, "web server", nil, probeChallenge(ch))
	})
	return result, fault.ExplainTimeout(ctx, err)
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
	batch[0].fail(err, r.Now())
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
		if err := p.Put(s); err != nil {
			return err
		}
		if err := p.CheckHtaccess(row, &ch.Specs[len(ch.Specs)-1]); err != nil {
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
	return fault.Hint(err, "iwx-queued will retry; to retry now: iwx-site renew %s", domains[0])
}

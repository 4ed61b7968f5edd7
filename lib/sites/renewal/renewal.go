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

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/site"
	"iwx/lib/site/acme"
	"iwx/lib/sites"
	"iwx/lib/sites/plan"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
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

// Due removes the deleted sites that are still here, as after Redis or a node was down, and
// renews the certificates that are due. Repeating it is safe.
func Due(c *cli.Context, server *local.Server) error {
	due, err := server.Store.ACMEDue(c, c.Now())
	if err != nil {
		return err
	}
	rows, err := server.Store.Sites(c)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(rows, func(row state.SiteRow) bool { return row.Gone }) {
		if err := sites.CheckShare(c, server); err != nil { // renew needs it too, and others would wait while it hangs
			return err
		}
		var editor *sites.Editor
		if editor, err = sites.Lock(c, server); err == nil { // which removes them
			editor.Unlock()
		}
	}
	return errors.Join(err, Renew(c, server, due, WhenDue))
}

// renewal renews certificates.
type renewal struct {
	*local.Server
	ctx     *cli.Context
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
func Renew(c *cli.Context, server *local.Server, domains []string, urgency Urgency) error {
	if len(domains) == 0 {
		return nil
	}
	// A certificate that cannot be stored would be asked for again, up to the authority's limits.
	if err := server.Store.MayAppend(c); err != nil {
		return err
	}
	if err := sites.CheckShare(c, server); err != nil {
		return err
	}

	// Remove the answers to the authority that killed runs have left on the share.
	cleaning, cancel := context.WithTimeout(c, 10*time.Second)
	defer cancel()
	_ = onShare(cleaning, func() error { // the next run tries again
		dir := filepath.Join(server.Root, sites.Share(server), sites.ChallengesName)
		files, err := os.ReadDir(dir)
		for _, file := range files {
			const old = time.Hour // longer than an order takes
			if info, err := file.Info(); err == nil && wait.Since(info.ModTime(), c.Now()) > old {
				_ = os.Remove(filepath.Join(dir, file.Name()))
			}
		}
		return err
	})

	// Ask for several at the same time.
	r := &renewal{Server: server, ctx: c, urgency: urgency}
	todo, done := make(chan string, len(domains)), make(chan *certificate, len(domains))
	for _, domain := range domains {
		todo <- domain
	}
	close(todo)
	const workers = 8
	for range min(workers, len(domains)) {
		go func() {
			for domain := range todo { // once c has ended, without asking
				done <- r.one(domain)
			}
		}()
	}

	// Install them in batches: each is one change of the sites.
	var wrong fault.List
	for left := len(domains); left > 0; {
		batch := []*certificate{<-done}
		if left > 1 {
			_ = wait.Sleep(c, server.Config.Site.ReloadInterval)
		}
		for len(done) > 0 {
			batch = append(batch, <-done)
		}
		left -= len(batch)
		r.install(batch)
		for _, one := range batch {
			if one.err != nil {
				wrong.Add(fault.Errorf("certificate of %s: %w", one.Domain, one.err))
			}
			if one.lock != nil {
				one.lock.Close()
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

// one asks the authority for the certificate of a site, if that is due.
func (r *renewal) one(domain string) *certificate {
	one := &certificate{ACMECertificate: state.ACMECertificate{Domain: domain}}
	if one.lock, one.err = daemon.WaitLock(r.ctx, filepath.Join(r.Run, "acme", domain), sites.LockWait, "renewing the certificate"); one.err != nil {
		return one
	}
	if one.err = r.withdraw(r.ctx, domain, r.ctx.Now); one.err != nil { // a run was killed
		return one
	}
	row, err := r.Store.SiteNamed(r.ctx, domain)
	if err != nil || row == nil || row.Gone || row.Challenges == "" {
		one.err = err
		return one
	}
	if one.ACMECertificate, one.err = r.Store.ACMECertificate(r.ctx, domain); one.err != nil {
		return one
	}
	now := r.ctx.Now()
	waits := one.Waits(row.Aliases, now)
	one.Aliases = row.Aliases
	if one.PEM != nil {
		one.pair, _ = site.ParsePair(one.PEM, one.PEM, row.Names(), now) // nil: it has expired, or is for other names
	}
	switch {
	case r.urgency > WhenDue:
	case one.pair != nil && waits:
		return one
	case one.Failures > 0 && waits:
		one.err = errors.New(one.Error)
		return one
	}

	// Ask a while longer than r.c lasts: a certificate that the authority is about to issue would be
	// lost, and asked for again.
	const grace = 8 * time.Second // less than iwx-queued waits
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.ctx))
	defer cancel()
	defer context.AfterFunc(r.ctx, func() { time.AfterFunc(grace, cancel) })()
	result, err := r.ask(ctx, row, one.pair)
	now = r.ctx.Now()
	if err == nil {
		err = one.take(result, row.Names(), now)
	}
	if ctx.Err() != nil {
		one.err = ctx.Err()
		return one
	}
	if err != nil {
		one.fail(err, now)
		if result != nil && result.Retry.After(one.Next) {
			one.Next = result.Retry
		}
	}
	if last := now.Add(state.ACMELongest); one.Next.After(last) {
		one.Next = last
	}
	one.err = errors.Join(one.err, r.Store.SaveACMECertificate(ctx, &one.ACMECertificate))
	return one
}

// take records the answer of the authority.
func (one *certificate) take(result *issued, names []string, now time.Time) error {
	if result.Error != "" {
		return errors.New(result.Error)
	}
	if result.Certificate != nil {
		pair, err := site.ParsePair(result.Certificate, result.key, names, now)
		if err != nil {
			return fault.Errorf("the authority issued a certificate that is of no use: %w", err)
		}
		one.pair, one.PEM, one.Digest = pair, pair.PEM, pair.Digest
	}
	one.Next, one.Failures, one.Error = result.Next, 0, ""
	return nil
}

// fail records a failure.
func (one *certificate) fail(err error, now time.Time) {
	one.Failures++
	one.err, one.Error, one.Next = err, fault.Plain(err), now.Add(acme.Pause(one.Failures))
}

// issued is the authority's answer, and the key of the certificate.
type issued struct {
	*acme.Result
	key []byte // PEM
}

// ask asks the authority for a certificate, or whether it is time to renew the present one.
func (r *renewal) ask(ctx context.Context, row *state.SiteRow, has *site.Pair) (*issued, error) {
	// One limit may be the site's own. Several are the account's, and asking on would raise them. An authority
	// that is down takes half a minute for each certificate.
	const most = 3
	if r.refused.Load() >= most {
		return &issued{Result: r.refusal.Load()}, nil
	}
	private, err := newKey()
	if err != nil {
		return nil, err
	}
	key, err := x509.ParsePKCS8PrivateKey(private)
	if err != nil {
		return nil, err
	}
	order := &acme.Order{Directory: r.Config.ACME.Directory, Email: r.Config.ACME.Email}
	if order.Request, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: site.CertificateNames(row.Names())}, key); err != nil {
		return nil, err
	}
	if has != nil && r.urgency < Anew {
		order.Current = has.PEM[:strings.Index(string(has.PEM), "-----BEGIN PRIVATE KEY")]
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
	result, err := r.place(ctx, row, order)
	if err != nil {
		return nil, err
	}
	if result.Account != order.Account && result.Account != "" {
		err = r.Store.SaveACMEAccount(ctx, order.Directory, result.Account)
	}
	if result.General {
		r.refusal.Store(result)
		r.refused.Add(1)
	} else {
		r.refused.Store(0)
	}
	return &issued{result, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})}, err
}

// newKey returns a new key in PKCS #8.
func newKey() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	return x509.MarshalPKCS8PrivateKey(key)
}

// place has iwx-acme carry out an order, writes the answers to the authority's challenges to the
// share or to DNS, and removes them at the end.
func (r *renewal) place(ctx context.Context, row *state.SiteRow, order *acme.Order) (*acme.Result, error) {
	const limit, answerLimit = 10 * time.Minute, 2 * time.Minute // a new site has to reach the nodes first
	ctx, cancel := fault.Within(ctx, limit, "asking "+order.Directory)
	defer cancel()
	if order.Current == nil {
		// The authority looks up the names of a new site, whose zone iwx-queued may not have served yet.
		// If BIND fails here, the names can still be in DNS elsewhere.
		if err := r.serveZones(ctx, r.ctx.Now); err != nil {
			r.ctx.Warnf("the zone of %s may not be served yet: %v", row.Domain, err)
		}
	}
	agent, err := startAgent(ctx, r.Server, r.ctx.Stderr)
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
		if err := r.withdraw(ctx, row.Domain, r.ctx.Now); err != nil {
			r.ctx.Warnf("records of %s for the authority stay in DNS for a while: %v", row.Domain, err)
		}
	}()
	result, err := order.Place(ctx, agent, func(ctx context.Context, ch *acme.Challenge) error {
		ctx, cancel := context.WithTimeout(ctx, answerLimit)
		defer cancel()
		if ch.DNS {
			return r.answerByDNS(ctx, &row.Site, ch)
		}
		if !slices.Contains(row.Names(), ch.Domain) {
			return fault.New(fault.Failed, "the authority asks for %q, which is no name of the site", ch.Domain)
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
	return result, fault.Late(ctx, err)
}

// install gives certificates to the sites that do not have them, on all servers. If that fails, it
// tries each site alone.
func (r *renewal) install(batch []*certificate) {
	batch = slices.DeleteFunc(slices.Clone(batch), func(one *certificate) bool { return one.pair == nil })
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
	batch[0].fail(err, r.ctx.Now())
	batch[0].err = errors.Join(err, r.Store.SaveACMECertificate(r.ctx, &batch[0].ACMECertificate))
}

// change changes the certificates of sites as iwx-site edit does, all or none.
func (r *renewal) change(list []*certificate) error {
	if err := sites.CheckShare(r.ctx, r.Server); err != nil { // it may hang since, and then nobody could change sites
		return err
	}
	editor, err := sites.Lock(r.ctx, r.Server)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	p, err := plan.New(r.ctx, editor)
	if err != nil {
		return err
	}
	ch := p.Change
	var domains []string
	for _, one := range list {
		row, err := r.Store.SiteNamed(r.ctx, one.Domain)
		if err != nil {
			return err
		}
		digest := one.pair.Digest
		if row == nil || row.Gone || row.Challenges == "" || row.Certificate == digest {
			continue
		}
		domains = append(domains, row.Domain)
		ch.Certificates[digest] = one.pair.PEM
		if spec, replaced := renewed(row.Spec, digest); replaced {
			ch.Specs = append(ch.Specs, spec)
			continue
		}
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
		r.ctx.Notef("new certificate for %s; queued as %d", cli.Some(domains, 5), op.Seq)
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

// Await blocks until all servers have the certificates that an authority issues for
// sites, if the flags say so.
func Await(c *cli.Context, server *local.Server, specs []site.Spec, w await.Flags) error {
	var domains []string
	for i := range specs {
		if specs[i].Challenges != "" && !specs[i].Gone {
			domains = append(domains, specs[i].Domain)
		}
	}
	if !w.Wanted() || len(domains) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Context, cmp.Or(w.Timeout, local.Forever))
	defer cancel()
	limited := *c
	limited.Context = ctx
	err := Renew(&limited, server, domains, WhenDue)
	for _, domain := range domains {
		if err != nil {
			break
		}
		err = (&renewal{Server: server}).awaitServers(&limited, "web server", nil, func(ctx context.Context, addr netip.Addr) (string, error) {
			row, err := server.Store.SiteNamed(ctx, domain) // the certificate may be renewed meanwhile
			if err != nil || row == nil || row.Gone || row.Challenges == "" {
				return "", err // there is nothing to wait for any more
			}
			text, err := server.Store.SiteCertificate(ctx, row.Certificate)
			if err != nil {
				return "", err
			}
			leaf, _ := pem.Decode(text)
			if leaf == nil {
				return "has no certificate of " + domain, nil
			}
			return probeCertificate(ctx, addr, domain, leaf.Bytes)
		})
	}
	if errors.Is(err, context.DeadlineExceeded) && c.Err() == nil {
		return fault.Hint(fault.New(fault.TimedOut, "after %s not all servers have the certificate", cli.Duration(w.Timeout)), "iwx-site check")
	}
	return fault.Hint(err, "iwx-queued tries again; to try now: iwx-site renew %s", domains[0])
}

package renewal

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/dns/lookup"
	"iwx/lib/site"
	"iwx/lib/site/certorder"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// orders is the real world of one site's attempt: DNS, iwx-acme, and the servers that answer challenges.
type orders struct {
	*renewal
	ctx   context.Context
	site  *site.Site
	files []string // with the answers to challenges
}

func (o *orders) look(name string, last certorder.Failure, insist bool) sight {
	t, err := o.router()
	if err != nil {
		return sight{} // A file needs no zones. The status reports what is wrong with them.
	}
	return t.look(o.ctx, name, last, insist)
}

func (o *orders) advise(name string) string {
	t, err := o.router()
	if err != nil {
		return ""
	}
	return t.advise(o.ctx, o.site.Domain, name)
}

func (o *orders) renewAt(current *x509.Certificate) *certorder.Result {
	return o.place(&certorder.Order{Current: current.Raw}, nil)
}

func (o *orders) order(routes map[string]sight, replaces *x509.Certificate, insist bool) *issued {
	order := &certorder.Order{Routes: map[string]certorder.Route{}, Resolvers: lookup.New(o.Root).Servers, Insist: insist}
	for name, s := range routes {
		order.Routes[name] = s.Route
	}
	names := site.CertificateNames(slices.DeleteFunc(o.site.Names(), func(name string) bool { _, has := routes[name]; return !has }))
	der, err := newKey()
	if err == nil {
		key, _ := x509.ParsePKCS8PrivateKey(der) // It was made just now.
		order.Request, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: names}, key)
	}
	if err != nil {
		return &issued{Result: &certorder.Result{Error: fault.Message(err), Down: true}}
	}
	if replaces != nil {
		order.Current = replaces.Raw
	} else if err := o.serveZones(o.ctx); err != nil { // iwx-queued may not have served the zone of a new site yet.
		o.Warnf("the zone of %s may not be served yet: %v", o.site.Domain, err)
	}
	return &issued{o.place(order, routes), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})}
}

// newKey returns a new key in PKCS #8.
func newKey() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	return x509.MarshalPKCS8PrivateKey(key)
}

// place sends an order to the authority with the cluster's account. Errors are in the result.
func (o *orders) place(order *certorder.Order, routes map[string]sight) *certorder.Result {
	// An authority that is down costs 30 seconds each time, so it is not asked for every site.
	const enough = 3
	if o.outages.Load() >= enough {
		return o.outage.Load()
	}
	var result *certorder.Result
	err := o.addAccount(order)
	if err == nil {
		result, err = o.converse(order, routes)
	}
	if err != nil {
		return &certorder.Result{Error: fault.Message(err), Down: true}
	}
	if result.Account != order.Account && result.Account != "" {
		_ = o.Store.SaveACMEAccount(o.ctx, order.Directory, result.Account) // The next order finds it again by its key.
	}
	if result.Down {
		o.outage.Store(&certorder.Result{Error: result.Error, Down: true, Retry: result.Retry})
		o.outages.Add(1)
	} else {
		o.outages.Store(0)
	}
	return result
}

// addAccount adds the settings and the account to an order.
func (o *orders) addAccount(order *certorder.Order) (err error) {
	settings := o.Config.ACME
	order.Directory, order.Email = settings.Directory, settings.Email
	if order.Key, order.Account, err = o.Store.ACMEAccount(o.ctx, order.Directory, newKey); err != nil {
		return err
	}
	// Fail now if the disk is full, and not when there is a certificate to store.
	if err = o.Store.SaveACMEAccount(o.ctx, order.Directory, order.Account); err != nil || order.Account != "" || settings.EAB == "" {
		return err
	}
	text, err := input.ReadFile(o.ctx, filepath.Join(o.Root, settings.EAB), 1<<20)
	if err == nil {
		order.KeyID, order.HMAC, err = certorder.ParseEAB(input.Text(text))
	}
	return fault.Wrap(err, "acme.eab, %s", settings.EAB)
}

// converse has the program iwx-acme carry out an order. It answers the challenges, and removes the answers at the end.
func (o *orders) converse(order *certorder.Order, routes map[string]sight) (*certorder.Result, error) {
	limit := 20 * time.Minute
	for s := range maps.Values(routes) {
		limit = max(limit, 20*time.Minute+patience(s))
	}
	ctx, cancel := fault.WithTimeout(o.ctx, limit, "asking "+order.Directory)
	defer cancel()
	var stderr strings.Builder
	defer func() {
		for line := range strings.Lines(stderr.String()) {
			o.Notef("%s", line)
		}
	}()
	agent, err := startAgent(ctx, o.Server, &stderr)
	if err != nil {
		return nil, err
	}
	defer agent.Close()
	defer o.removeAnswers()
	waited := wait.Stopwatch()
	result, err := order.Place(ctx, agent, func(ctx context.Context, ch *certorder.Challenge) error {
		s, ordered := routes[ch.Domain]
		if !ordered {
			return fault.New(fault.Failed, "the certificate authority asked for %q, which is not one of the site's names", ch.Domain)
		}
		const least = 10 * time.Second // All names share the time, since they wait for the same servers.
		ctx, cancel := context.WithTimeout(ctx, max(patience(s)-waited(), min(least, patience(s))))
		defer cancel()
		return o.answer(ctx, s, ch)
	})
	return result, fault.ExplainTimeout(ctx, err)
}

// patience returns how long the answer to a challenge may take to appear. A new site has to reach the nodes first.
func patience(s sight) time.Duration {
	if s.Provider != nil {
		return s.Provider.Wait
	}
	return 2 * time.Minute
}

// answer answers a challenge, and waits until the authority would find the answer on every server.
func (o *orders) answer(ctx context.Context, s sight, ch *certorder.Challenge) error {
	switch {
	case s.problem != nil:
		return s.problem
	case s.Provider != nil: // iwx-acme has created the record.
		return awaitProvider(ctx, lookup.New(o.Root), s.Route, ch.RecordText())
	case s.Record != "":
		return o.answerByDNS(ctx, o.site.Domain, s.Record, ch.RecordText())
	}
	file := filepath.Join(o.Root, o.site.Challenges, ch.Token)
	o.files = append(o.files, file)
	err := onShare(ctx, func() error {
		return atomicfile.WriteWithDir(file, []byte(ch.Text), 0o644)
	})
	if err != nil {
		return err
	}
	return o.awaitServers(ctx, "web server", nil, probeChallenge(ch))
}

// awaitProvider waits until an outside provider serves a record.
func awaitProvider(ctx context.Context, resolver *lookup.Resolver, route certorder.Route, text string) error {
	p, cause := route.Provider, ""
	err := wait.Until(ctx, wait.Every(2*time.Second), func() (bool, error) {
		has, err := resolver.HasText(ctx, route.Record, text)
		if err != nil && ended(ctx) == nil {
			cause = ": " + fault.Message(err)
		}
		return has, nil
	})
	if err == nil {
		return nil
	}
	return fault.Hint(fault.Errorf("the DNS provider of %s has not published %s within %s%s", p.Zone, route.Record, p.Wait, cause),
		"check that it serves that zone: dig NS %s\nif it is only slow: iwx-dns provider set %s %[1]s --propagation 20m", p.Zone, p.Name)
}

// removeAnswers removes the files and records of the challenges. If that fails, a later run does it.
func (o *orders) removeAnswers() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.ctx), 10*time.Second)
	defer cancel()
	files := o.files
	o.files = nil
	_ = onShare(ctx, func() error {
		for _, file := range files {
			_ = os.Remove(file)
		}
		return nil
	})
	if err := o.removeChallengeRecords(ctx, o.site.Domain); err != nil {
		o.Warnf("the ACME challenge records for %s will remain in DNS for a while: %v", o.site.Domain, err)
	}
}

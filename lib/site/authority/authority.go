// Package authority gets certificates from a certificate authority by ACME (RFC 8555, RFC 9773), with
// github.com/go-acme/lego. It stores nothing.
package authority

import (
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	legoacme "github.com/go-acme/lego/v5/acme"
	"github.com/go-acme/lego/v5/acme/api"
	"github.com/go-acme/lego/v5/certificate"
	"github.com/go-acme/lego/v5/challenge/dns01"
	"github.com/go-acme/lego/v5/lego"
	legolog "github.com/go-acme/lego/v5/log"
	"github.com/go-acme/lego/v5/registration"

	"iwx/lib/site/acme"
)

// Agent carries out the order of one conversation.
type Agent struct {
	UserAgent string
	Now       func() time.Time

	talk    *acme.Conversation
	order   *acme.Order
	key     crypto.Signer
	account *legoacme.ExtendedAccount

	answered bool // the authority is not down
}

// Serve gets the certificate of an order from the authority, and has the challenges answered through talk.
// It returns errors within the result. Result.AffectsAll marks those that other orders would get too: a rate
// limit, or an authority that is down.
func (a *Agent) Serve(ctx context.Context, talk *acme.Conversation, order *acme.Order) *acme.Result {
	legolog.SetDefault(slog.New(slog.DiscardHandler))
	a.talk, a.order = talk, order
	result, err := a.carryOut(ctx)
	problem, refused := errors.AsType[*legoacme.ProblemDetails](err)
	if refused && problem.Type == legoacme.AccountDoesNotExistErrorType && order.Account != "" {
		order.Account, a.account = "", nil // the authority has deleted it: make another
		result, err = a.carryOut(ctx)
		problem, refused = errors.AsType[*legoacme.ProblemDetails](err)
	}
	switch {
	case refused:
		result = &acme.Result{Error: "the certificate authority refused: " + problem.Detail}
		for _, sub := range problem.SubProblems {
			result.Error += fmt.Sprintf("; %s: %s", sub.Identifier.Value, sub.Detail)
		}
		result.AffectsAll = problem.Type == legoacme.RateLimitedErrorType || problem.HTTPStatus == http.StatusTooManyRequests || problem.HTTPStatus == http.StatusServiceUnavailable
		if problem.RetryAfter > 0 {
			result.Retry = a.Now().Add(problem.RetryAfter)
		}
	case err != nil:
		text := err.Error()
		if at := strings.Index(text, acme.ErrUnanswered.Error()); at >= 0 { // lego puts its own words around it
			text = strings.TrimRight(text[at:], "]")
		}
		result = &acme.Result{Error: text, AffectsAll: !a.answered}
	}
	if a.account != nil {
		result.Account = a.account.Location
	}
	return result
}

// GetEmail, GetRegistration and GetPrivateKey implement registration.User.
func (a *Agent) GetEmail() string                           { return a.order.Email }
func (a *Agent) GetRegistration() *legoacme.ExtendedAccount { return a.account }
func (a *Agent) GetPrivateKey() crypto.Signer               { return a.key }

// carryOut registers an account if the order has none, and gets the certificate. If the order has a current
// certificate that is not due for renewal, it returns only the time at which to ask again.
func (a *Agent) carryOut(ctx context.Context) (*acme.Result, error) {
	key, err := x509.ParsePKCS8PrivateKey(a.order.Key)
	if err != nil {
		return nil, err
	}
	request, err := x509.ParseCertificateRequest(a.order.Request)
	if err != nil {
		return nil, err
	}
	a.key = key.(crypto.Signer)
	if a.order.Account != "" {
		a.account = &legoacme.ExtendedAccount{Location: a.order.Account}
	}
	config := lego.NewConfig(a)
	config.CADirURL, config.UserAgent = a.order.Directory, a.UserAgent
	config.HTTPClient.Transport = prompt{config.HTTPClient.Transport}
	client, err := lego.NewClient(config) // gets the directory
	if err != nil {
		return nil, fmt.Errorf("the certificate authority is not responding: %w", err)
	}
	a.answered = true

	// Ask first whether it is time to renew the present certificate. The order names the certificate that
	// it replaces (RFC 9773 §5), if this account has one from this authority: others are refused.
	replaces := ""
	if block, _ := pem.Decode(a.order.Current); block != nil {
		current, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		info, err := client.Certificate.GetRenewalInfo(ctx, current)
		if err != nil {
			info = nil // renew by the certificate's life alone
		}
		if next := renewAt(current, info, a.Now()); next.After(a.Now()) {
			return &acme.Result{Next: next}, nil
		}
		if info != nil && a.account != nil {
			if replaces, err = api.MakeARICertID(current); err != nil {
				return nil, err
			}
		}
	}

	// Register an account. For a key that has one, the authority returns that.
	if a.account == nil && a.order.KeyID == "" {
		a.account, err = client.Registration.Register(ctx, registration.RegisterOptions{TermsOfServiceAgreed: true})
	} else if a.account == nil {
		a.account, err = client.Registration.RegisterWithExternalAccountBinding(ctx, registration.RegisterEABOptions{
			TermsOfServiceAgreed: true, Kid: a.order.KeyID, HmacEncoded: a.order.HMAC,
		})
	}
	if err != nil {
		return nil, err
	}
	if err := client.Challenge.SetHTTP01Provider(a); err != nil {
		return nil, err
	}
	// lego need not look for the record in DNS: Present returns when all name servers have it.
	noPreCheck := func(context.Context, string, string, string, dns01.PreCheckFunc) (bool, error) { return true, nil }
	if err := client.Challenge.SetDNS01Provider(byDNS{a}, dns01.WrapPreCheck(noPreCheck)); err != nil { // for wildcards
		return nil, err
	}
	issued, err := client.Certificate.ObtainForCSR(ctx, certificate.ObtainForCSRRequest{CSR: request, Bundle: true, ReplacesCertID: replaces})
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(issued.Certificate)
	if block == nil {
		return nil, errors.New("the certificate authority sent no certificate")
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, err
	}
	return &acme.Result{Certificate: issued.Certificate, Next: a.Now().Add(min(askEvery, lifeOf(leaf)/10))}, nil
}

// prompt has lego poll again after a second if the authority does not say when; lego would wait for
// five.
type prompt struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (p prompt) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := p.RoundTripper.RoundTrip(request)
	if err == nil && request.Method == http.MethodPost && response.StatusCode < http.StatusBadRequest && response.Header.Get("Retry-After") == "" {
		response.Header.Set("Retry-After", "1")
	}
	return response, err
}

// How often to ask the authority whether to renew: by default, and at least and at most where it says how
// often. RFC 9773 §4.3.2.
const (
	askEvery    = 6 * time.Hour
	minAskPause = time.Minute
	maxAskPause = 24 * time.Hour
)

// renewAt returns when to renew a certificate, or when to ask the authority again if that is earlier. A
// result that is not after now means to renew now. info is the authority's suggestion; if it is nil, renewal
// is due when a third of the certificate's life is left.
func renewAt(current *x509.Certificate, info *certificate.RenewalInfo, now time.Time) time.Time {
	life, pause := lifeOf(current), askEvery
	at := current.NotAfter.Add(-life / 3)
	if info != nil {
		// RFC 9773 §4.2: a random time in the window that the authority suggests. It has to be the same
		// next time, so the certificate decides.
		sum := sha256.Sum256(current.Raw)
		fraction := float64(binary.BigEndian.Uint32(sum[:])) / (1 << 32)
		window := info.SuggestedWindow
		at = window.Start.Add(time.Duration(fraction * float64(window.End.Sub(window.Start))))
		if info.RetryAfter > 0 {
			pause = min(max(info.RetryAfter, minAskPause), maxAskPause)
		}
	}
	if latest := current.NotAfter.Add(-life / 10); at.After(latest) { // whatever the authority suggests
		at = latest
	}
	if again := now.Add(pause); at.After(again) {
		return again
	}
	return at
}

func lifeOf(c *x509.Certificate) time.Duration { return c.NotAfter.Sub(c.NotBefore) }

// Present implements challenge.Provider.
func (a *Agent) Present(_ context.Context, domain, token, text string) error {
	return a.talk.Present(&acme.Challenge{Domain: domain, Token: token, Text: text})
}

// CleanUp implements challenge.Provider. iwx-site removes files and records when the conversation ends.
func (*Agent) CleanUp(context.Context, string, string, string) error { return nil }

// byDNS answers challenges by DNS.
type byDNS struct{ *Agent }

// Present implements challenge.Provider. All name servers have the record when it returns.
func (b byDNS) Present(_ context.Context, domain, token, text string) error {
	return b.talk.Present(&acme.Challenge{Domain: domain, Token: token, Text: text, DNS: true})
}

// Timeout implements challenge.ProviderTimeout: lego need not wait for the record.
func (byDNS) Timeout() (timeout, interval time.Duration) { return time.Minute, time.Millisecond }

// Package acme gets certificates from a certificate authority by ACME (RFC 8555, RFC 9773), with
// github.com/go-acme/lego. It stores nothing.
package acme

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
	"slices"
	"strings"
	"time"

	legoacme "github.com/go-acme/lego/v5/acme"
	"github.com/go-acme/lego/v5/acme/api"
	"github.com/go-acme/lego/v5/certificate"
	"github.com/go-acme/lego/v5/lego"
	legolog "github.com/go-acme/lego/v5/log"
	"github.com/go-acme/lego/v5/registration"

	"iwx/lib/site/certorder"
	"iwx/lib/sys/lists"
)

// Agent carries out the order of one conversation.
type Agent struct {
	UserAgent string
	Now       func() time.Time

	talk    *certorder.Conversation
	order   *certorder.Order
	names   []string // of the order
	key     crypto.Signer
	account *legoacme.ExtendedAccount
	core    *api.Core
	result  *certorder.Result
}

// Serve answers an order, and has the challenges answered through talk. It returns errors within the result.
func (a *Agent) Serve(ctx context.Context, talk *certorder.Conversation, order *certorder.Order) *certorder.Result {
	legolog.SetDefault(slog.New(slog.DiscardHandler))
	a.talk, a.order, a.result = talk, order, &certorder.Result{Failed: map[string]certorder.Problem{}}
	err := a.carryOut(ctx)
	problem, refused := errors.AsType[*legoacme.ProblemDetails](err)
	if refused && problem.Type == legoacme.AccountDoesNotExistErrorType && order.Account != "" {
		order.Account, a.account = "", nil // the authority has deleted it: make another
		err = a.carryOut(ctx)
		problem, refused = errors.AsType[*legoacme.ProblemDetails](err)
	}
	switch {
	case refused:
		a.blame(problem)
	case err != nil && !errors.Is(err, errNames):
		a.result.Error, a.result.Down = err.Error(), true
	}
	if a.account != nil {
		a.result.Account = a.account.Location
	}
	return a.result
}

// blame records the authority's refusal of an order, for the names that have caused it if that is known. A rate limit
// never counts as the authority being down: ACME does not say whether it applies to other orders.
func (a *Agent) blame(problem *legoacme.ProblemDetails) {
	r := a.result
	if problem.Type != legoacme.RateLimitedErrorType && problem.HTTPStatus < http.StatusTooManyRequests {
		for _, name := range a.names {
			at := slices.IndexFunc(problem.SubProblems, func(sub legoacme.SubProblem) bool { return sub.Identifier.Value == name })
			if at >= 0 {
				r.Failed[name] = refusal(name, problem.SubProblems[at].Type, problem.SubProblems[at].Detail)
			} else if problem.SubProblems == nil && slices.Contains(words(problem.Detail), name) { // Let's Encrypt does that for a single name.
				r.Failed[name] = refusal(name, problem.Type, problem.Detail)
			}
		}
		if len(r.Failed) > 0 {
			return
		}
	}
	r.Error, r.Down = "the certificate authority refused: "+problem.Detail, problem.HTTPStatus >= http.StatusInternalServerError
	r.About = lists.Filter(a.names, func(name string) bool {
		return slices.ContainsFunc(words(problem.Detail), func(w string) bool { return strings.HasSuffix("."+name, "."+w) })
	})
	if problem.RetryAfter > 0 {
		r.Retry = a.Now().Add(problem.RetryAfter)
	}
}

// words returns what looks like a domain in a text.
func words(text string) (list []string) {
	for _, word := range strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \n\"',;:()[]", r) }) {
		if word = strings.TrimSuffix(word, "."); strings.Contains(word, ".") {
			list = append(list, word)
		}
	}
	return list
}

// refusal returns the problem of a name that the authority has refused.
func refusal(name, kind, detail string) certorder.Problem {
	p := certorder.Problem{Error: "the certificate authority refused: " + detail, Refused: true}
	if kind == legoacme.CaaErrorType {
		p.Hint = "allow the authority in the CAA records of the name or a domain above it; to see them: dig CAA " + strings.TrimPrefix(name, "*.")
	}
	return p
}

// GetEmail, GetRegistration and GetPrivateKey implement registration.User.
func (a *Agent) GetEmail() string                           { return a.order.Email }
func (a *Agent) GetRegistration() *legoacme.ExtendedAccount { return a.account }
func (a *Agent) GetPrivateKey() crypto.Signer               { return a.key }

// carryOut fills in the result: when to renew the current certificate, or a new one.
func (a *Agent) carryOut(ctx context.Context) error {
	key, err := x509.ParsePKCS8PrivateKey(a.order.Key)
	if err != nil {
		return err
	}
	a.key = key.(crypto.Signer)
	if a.order.Account != "" {
		a.account = &legoacme.ExtendedAccount{Location: a.order.Account}
	}
	client := lego.NewConfig(a).HTTPClient
	client.Transport = impatientTransport{client.Transport, a.Now}
	if a.core, err = api.New(client, a.UserAgent, a.order.Directory, a.order.Account, a.key); err != nil {
		return fmt.Errorf("the certificate authority is not responding: %v", err)
	}
	certifier := certificate.NewCertifier(a.core, a, certificate.CertifierOptions{})

	// The order names the certificate that it replaces (RFC 9773 §5), if the authority knows that: others are refused.
	replaces := ""
	if a.order.Current != nil {
		current, err := x509.ParseCertificate(a.order.Current)
		if err != nil {
			return err
		}
		info, err := certifier.GetRenewalInfo(ctx, current)
		if err != nil {
			info = nil // renew by the certificate's life alone
		}
		if a.order.Request == nil {
			a.result.Next = renewAt(current, info, a.Now())
			return nil
		}
		if info != nil && a.account != nil {
			replaces, _ = api.MakeARICertID(current) // GetRenewalInfo has done the same
		}
	}
	request, err := x509.ParseCertificateRequest(a.order.Request)
	if err != nil {
		return err
	}
	a.names = request.DNSNames
	if err := a.register(ctx); err != nil {
		return err
	}
	issued, err := certifier.ObtainForCSR(ctx, certificate.ObtainForCSRRequest{CSR: request, Bundle: true, ReplacesCertID: replaces})
	if err != nil {
		return err
	}
	block, _ := pem.Decode(issued.Certificate)
	if block == nil {
		return errors.New("the certificate authority sent no certificate")
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return err
	}
	a.result.Certificate, a.result.Next = issued.Certificate, a.Now().Add(min(askEvery, lifeOf(leaf)/10))
	return nil
}

// register creates an account if the order has none. For a key that has one, the authority returns that.
func (a *Agent) register(ctx context.Context) (err error) {
	switch registrar := registration.NewRegistrar(a.core, a); {
	case a.account != nil:
	case a.order.KeyID == "":
		a.account, err = registrar.Register(ctx, registration.RegisterOptions{TermsOfServiceAgreed: true})
	default:
		a.account, err = registrar.RegisterWithExternalAccountBinding(ctx, registration.RegisterEABOptions{
			TermsOfServiceAgreed: true, Kid: a.order.KeyID, HmacEncoded: a.order.HMAC,
		})
	}
	return err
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

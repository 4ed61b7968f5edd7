package acme

import (
	"context"
	"errors"
	"slices"
	"time"

	legoacme "github.com/go-acme/lego/v5/acme"
	"github.com/go-acme/lego/v5/challenge"

	"iwx/lib/site/certorder"
	"iwx/lib/sys/wait"
)

// errNames ends an order in which names have failed. The result says which, and why.
var errNames = errors.New("not all names were validated")

// pending is a challenge that has yet to be validated.
type pending struct {
	certorder.Challenge
	url string
}

// Solve validates each name in the way that its route says, for lego's Certifier. Unlike lego's own solver, it can
// choose a different way for each name, and it tells our own failures from the authority's refusals.
func (a *Agent) Solve(ctx context.Context, authorizations []legoacme.Authorization) error {
	var list []pending
	for _, authorization := range authorizations {
		name, kind := challenge.GetTargetedDomain(authorization), challenge.HTTP01
		if authorization.Status == legoacme.StatusValid {
			a.result.Passed = append(a.result.Passed, name)
			continue
		}
		if a.order.Routes[name].Record != "" {
			kind = challenge.DNS01
		}
		offered, err := challenge.FindChallenge(kind, authorization)
		if err != nil {
			a.result.Failed[name] = refusal(name, "", "it does not offer validation by "+kind.String())
			continue
		}
		text, err := a.core.GetKeyAuthorization(offered.Token)
		if err != nil {
			return err
		}
		at := map[challenge.Type]int{challenge.HTTP01: len(list)}[kind] // Records go first, since they take longer to spread.
		list = slices.Insert(list, at, pending{Challenge: certorder.Challenge{Domain: name, Token: offered.Token, Text: text}, url: offered.URL})
	}

	// All records are created first, so that the providers publish them at the same time.
	for i := range list {
		if route := a.order.Routes[list[i].Domain]; route.Provider != nil {
			remove, err := a.publish(ctx, route, &list[i].Challenge)
			if err != nil {
				a.result.Failed[list[i].Domain] = certorder.ProblemOf(err)
				continue
			}
			defer remove()
		}
	}
	for i := range list {
		if _, failed := a.result.Failed[list[i].Domain]; failed {
			continue
		}
		answer, err := a.talk.Present(&list[i].Challenge)
		if err != nil {
			return err
		}
		if answer.Error != "" {
			a.result.Failed[list[i].Domain] = certorder.Problem{Error: "the certificate authority was not contacted: " + answer.Error, Hint: answer.Hint}
			if a.order.Insist {
				a.result.Failed[list[i].Domain] = certorder.Problem{Error: answer.Error, Hint: answer.Hint}
			}
		}
	}
	if err := a.validateAll(ctx, list); err != nil || len(a.result.Failed) == 0 {
		return err
	}
	return errNames
}

// validateAll has the authority validate the challenges that are answered, or all of them if the order insists.
func (a *Agent) validateAll(ctx context.Context, list []pending) error {
	for _, p := range list {
		own, failed := a.result.Failed[p.Domain]
		if failed && !a.order.Insist {
			continue
		}
		switch problem, err := a.validate(ctx, p.url); {
		case err != nil:
			return err
		case problem == nil:
			a.result.Passed = append(a.result.Passed, p.Domain)
			delete(a.result.Failed, p.Domain)
		case failed: // Our own error says more about the cause.
			a.result.Failed[p.Domain] = certorder.Problem{Error: own.Error, Hint: own.Hint, Refused: true}
		default:
			a.result.Failed[p.Domain] = refusal(p.Domain, problem.Type, problem.Detail)
		}
	}
	return nil
}

// validate asks the authority to validate a challenge, and returns its objection, or nil.
func (a *Agent) validate(ctx context.Context, url string) (*legoacme.ProblemDetails, error) {
	const limit = 3 * time.Minute
	waited := wait.Stopwatch()
	for c, err := a.core.Challenges.New(ctx, url); ; c, err = a.core.Challenges.Get(ctx, url) {
		switch {
		case err != nil:
			return nil, err
		case c.Status == legoacme.StatusValid:
			return nil, nil
		case c.Status == legoacme.StatusInvalid && c.Error != nil:
			return c.Error, nil
		case c.Status == legoacme.StatusInvalid:
			return &legoacme.ProblemDetails{Detail: "validation failed"}, nil
		case waited() > limit:
			return &legoacme.ProblemDetails{Detail: "validation did not finish in time"}, nil
		}
		if err := wait.Sleep(ctx, max(c.RetryAfter, time.Second)); err != nil {
			return nil, err
		}
	}
}

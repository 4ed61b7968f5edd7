// Package certstatus has the conditions of the sites' certificates. It reads only the state, so that iwx-node can use it
// without the drivers that package sitehost imports.
package certstatus

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/site"
	"iwx/lib/state"
)

// Conditions is ConditionsOf for all sites.
func Conditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	return ConditionsOf(ctx, server, "")
}

// ConditionsOf returns a condition for each site whose certificate is missing, expires soon, or fails
// to renew. Call it on the manager. If domain is not "", it checks only that site.
func ConditionsOf(ctx context.Context, server *local.Server, domain string) (list []condition.Condition, err error) {
	rows, err := server.Store.SecureSites(ctx)
	if err != nil {
		return nil, err
	}
	tries, err := server.Store.ACMECertificates(ctx)
	if err != nil {
		return nil, err
	}
	for i := range rows {
		s := &rows[i].Site
		if rows[i].Deleted || domain != "" && domain != s.Domain {
			continue
		}
		var have installed
		try := tries[s.Domain]
		if s.Certificate != "" {
			pem, _ := server.Store.SiteCertificate(ctx, s.Certificate)
			leaf := site.Leaf(pem)
			if leaf == nil {
				continue // the check of the server reports it
			}
			have = installed{expires: leaf.NotAfter, lacks: site.Uncovered(leaf, s.Names())}
			have.untrusted = cmp.Or(try.Issuer, server.Config.ACME.Directory) != server.Config.ACME.Directory && !site.Trusted(pem, server.Now())
		}
		if one := siteCertificate(s, try, have, server.Now()); one != nil {
			list = append(list, *one)
		}
	}
	return list, nil
}

// A renewal that fails for longer is reported before the certificate expires soon: the limits of an authority
// can last for a week.
const (
	manyFailures = 3 // in a row
	longPause    = 12 * time.Hour
)

// installed describes the certificate that a site has.
type installed struct {
	expires   time.Time
	lacks     []string // names of the site
	untrusted bool     // it is from an authority that is no longer configured, and that this server does not trust
}

// siteCertificate returns the condition of a site's certificate, or nil if it needs no attention. try is
// the state of its ACME renewal.
func siteCertificate(s *site.Site, try state.ACMECertificate, have installed, now time.Time) *condition.Condition {
	expires, next := have.expires, cmp.Or(try.NextAttempt(), try.Next)
	one := &condition.Condition{Kind: condition.KindSiteCertificate, Item: s.Domain, State: "expiring", Severity: condition.Warning}
	switch {
	case s.Certificate == "":
		one.State, one.Detail = "missing", "no certificate yet"
	case now.After(expires):
		one.State, one.Severity, one.Detail = "expired", condition.Failed, "the certificate expired on "+expires.UTC().Format(time.DateOnly)
	case s.Challenges != "" && have.untrusted:
		one.State, one.Detail = "untrusted", "the certificate is from "+try.Issuer+", which browsers do not trust"
	case s.Challenges != "" && len(have.lacks) > 0 && try.Failures > 0:
		one.State, one.Detail = "incomplete", "the certificate does not cover "+site.Few(have.lacks)
	case expires.Sub(now) < nodestatus.RenewSoon:
		one.Detail = "the certificate expires on " + expires.UTC().Format(time.DateOnly)
	case s.Challenges != "" && (try.Failures >= manyFailures || try.Failures > 0 && next.Sub(now) > longPause):
		one.State, one.Detail = "not renewed", "the certificate expires on "+expires.UTC().Format(time.DateOnly)
	default:
		return nil
	}
	if s.Challenges == "" { // not by ACME: the administrator supplies the certificate
		one.Hint = fmt.Sprintf("run iwx-site edit %s with --tls-cert FILE --tls-key FILE, or with --tls auto", s.Domain)
		return one
	}
	late := now.Sub(try.Next) > 24*time.Hour
	switch {
	case try.Error != "":
		one.Detail += fmt.Sprintf(": %s; next attempt %s", try.Error, next.UTC().Format("2006-01-02 15:04 MST"))
	case one.State == "expiring" && !late:
		return nil // a short-lived certificate, whose renewal is not overdue
	case one.State == "expiring":
		one.Detail += ", and iwx-queued has not renewed it"
	}
	one.Hint = try.Hints() + "to retry now: iwx-site renew " + s.Domain
	return one
}

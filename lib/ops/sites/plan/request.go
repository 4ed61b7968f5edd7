package plan

import (
	"cmp"
	"context"
	"strings"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/fault"
)

// Request asks for a new site.
type Request struct {
	Settings
	Domain   string
	Where    string           // put in front of errors: "line 3: ", or ""
	Chain    string           // file with the certificates that signed the site's, "" for none
	Existing *account.Account // the user that it has already, nil for a new one
	Replace  bool             // the site replaces the virtual hosts that serve its names
	CopyOf   string           // the user of the site that it is a copy of, whose wildcards it may be below

	// What Parse has read.
	Site   site.Site  // without user and id
	Errors fault.List // everything that is wrong with the settings
	pair   *site.Pair // nil for no certificate from a file
}

// Parse converts the settings to r.Site, and collects all their errors in r.Errors. It does not check the
// server, so that wrong settings are reported even where sites cannot be made yet.
func (r *Request) Parse(ctx context.Context, by local.Caller) {
	s := &r.Site
	*s = site.Site{Settings: site.Settings{Template: r.Template}, Account: site.Account{Shell: site.NoShell}, CreatedAt: by.Now().UTC(), CreatedBy: by.Operator()}
	if r.Shell {
		s.Shell = site.LoginShell
	}
	var err error
	if s.Domain, err = site.ParseDomain(r.Domain); err != nil {
		if parent, isWildcard := strings.CutPrefix(r.Domain, site.Wildcard); isWildcard {
			err = fault.Hint(err, "a wildcard can only be an alias: iwx-site add %s --alias '%s'", parent, r.Domain)
		}
		r.Errors.Add(fault.Errorf("%s%w", r.Where, err))
	} else if s.Aliases, err = site.ParseAliases(s.Domain, r.Alias); err != nil {
		r.Errors.Add(fault.Errorf("%salias of %s: %w", r.Where, s.Domain, err))
	}
	namesValid := err == nil
	check := func(err error) { r.Errors.Add(fault.Wrap(err, "%ssite %s", r.Where, cmp.Or(s.Domain, r.Domain))) }
	if r.User != "" {
		check(site.CheckUser(r.User))
	}
	if r.User != "" && r.Owner != "" {
		check(fault.New(fault.Usage, "--user creates a user and --owner names an existing one; use only one of them"))
	}
	check(site.CheckTemplate(r.Template))
	for _, err := range r.apply(s) {
		check(err)
	}
	err = checkTLS(r.TLS, r.TLSCert, r.TLSKey)
	if r.TLS == none {
		r.TLS = ""
	}
	if err == nil && namesValid && r.TLSCert != "" {
		r.pair, err = readCertificate(ctx, s.Names(), r.TLSCert, r.Chain, r.TLSKey, by.Now())
	}
	check(err)
}

// setHtaccess sets what .htaccess may set; "" changes nothing.
func setHtaccess(s *site.Site, scope string) error {
	switch scope {
	case "":
	case site.LimitedHtaccess:
		s.Htaccess = ""
	case site.FullHtaccess, site.OwnHtaccess:
		s.Htaccess = scope
	default:
		return fault.New(fault.Usage, "htaccess=%s is not %s, %s or %s", scope, site.LimitedHtaccess, site.OwnHtaccess, site.FullHtaccess)
	}
	return nil
}

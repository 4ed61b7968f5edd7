package plan

import (
	"bytes"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// checkTLS fails if the flags --tls, --tls-cert, --tls-key and --tls none (none) have a wrong value or
// combination.
func checkTLS(tls, cert, key string) error {
	file := cert != "" || key != ""
	switch {
	case tls != "" && tls != "auto" && tls != none:
		return fault.New(fault.Usage, "invalid tls=%s: expected auto or none", tls)
	case tls != "" && file:
		return fault.New(fault.Usage, "use only one of --tls auto, --tls-cert and --tls none")
	case file && (cert == "" || key == ""):
		return fault.New(fault.Usage, "--tls-cert and --tls-key must be used together")
	}
	return nil
}

// readCertificate reads a certificate and its key from the files cert and key, and checks that it covers the
// names. chain is the file with the intermediate certificates; "" for none.
func readCertificate(ctx context.Context, names []string, cert, chain, key string, now time.Time) (*site.Pair, error) {
	var texts [3][]byte
	for i, name := range []string{cert, chain, key} {
		if name == "" {
			continue
		}
		text, err := input.ReadFile(ctx, name, 1<<20)
		switch {
		case errors.Is(err, input.ErrTooLong):
			return nil, fault.New(fault.Usage, "%s is too large for a certificate or key", name)
		case err != nil:
			return nil, fault.WithCode(err, fault.Usage)
		}
		texts[i] = input.Text(text)
	}
	pair, err := site.ParsePair(slices.Concat(texts[0], []byte("\n"), texts[1]), texts[2], names, now)
	if err != nil {
		is := func(text []byte, kind string) bool { return bytes.Contains(text, []byte(kind+"-----")) }
		if is(texts[0], "PRIVATE KEY") && !is(texts[0], "CERTIFICATE") && is(texts[2], "CERTIFICATE") {
			err = fault.Hint(err, "the files are swapped: --tls-cert %s --tls-key %s", key, cert)
		}
		return nil, fault.Errorf("%s, %s: %w", cert, key, err)
	}
	return pair, nil
}

// setCertificate gives the site a certificate from a file.
func (p *Plan) setCertificate(s *site.Site, pair *site.Pair) {
	s.Certificate, s.Challenges = pair.Digest, ""
	p.Change.Certificates[pair.Digest] = pair.PEM
	for _, warning := range pair.Warnings {
		p.Change.Warnings = append(p.Change.Warnings, s.Domain+": "+warning)
	}
}

// setAuthority marks the site to get its certificate by ACME: it sets the directory for the challenges. It
// fails without a web server, or before the administrator has agreed to the authority's terms.
func (p *Plan) setAuthority(s *site.Site) error {
	if p.editor.Web == nil {
		return fault.New(fault.Failed, "no web server is in use, so the certificate authority cannot validate the sites")
	}
	if !p.editor.Config.ACME.Terms {
		return fault.Hint(fault.New(fault.Failed, "acme.terms is not enabled in %s: certificates cannot be issued until you accept the terms of %s", p.editor.Paths.Config, p.editor.Config.ACME.Directory),
			"read the terms, then set terms = true under [acme]")
	}
	s.Challenges = path.Join(sites.Share(p.editor.Server), sites.ChallengesName)
	return p.checkWildcards(s)
}

// checkWildcards fails if the site has a wildcard alias, and iwx can create no DNS record for it: that is how the
// certificate authority validates a wildcard.
func (p *Plan) checkWildcards(s *site.Site) error {
	i := slices.IndexFunc(s.Aliases, func(name string) bool { return strings.HasPrefix(name, site.Wildcard) })
	if i < 0 || p.editor.Config.DNS.Provider != "none" && host.HasBIND(p.editor.Root) {
		return nil
	}
	if providers, err := p.editor.Store.DNSProviders(p.ctx); err != nil || len(providers) > 0 { // A CNAME may lead to any of them.
		return err
	}
	return fault.Hint(fault.New(fault.Failed, "site %s: %s must be validated through a DNS record, but iwx serves no zones here", s.Domain, s.Aliases[i]),
		"install BIND on the manager (%s), or use your own certificate: --tls-cert FILE --tls-key FILE\nor give iwx access to the DNS provider: iwx-dns provider set cloudflare|PROGRAM %s",
		host.FamilyOf("").Install(host.BIND), strings.TrimPrefix(s.Aliases[i], site.Wildcard))
}

// CheckStored fails if web servers would refuse the stored certificate of a site, which an earlier version of
// iwx may have accepted. It skips a certificate that is new in this change.
func (p *Plan) CheckStored(s *site.Site) error {
	if s.Certificate == "" || p.Change.Certificates[s.Certificate] != nil {
		return nil
	}
	pem, err := p.editor.Store.SiteCertificate(p.ctx, s.Certificate)
	if err != nil || pem == nil {
		return err
	}
	if err := site.CheckPair(pem); err != nil {
		return fault.Hint(fault.New(fault.Failed, "site %s: %w", s.Domain, err), "run iwx-site edit %s with --tls-cert FILE --tls-key FILE, or with --tls none", s.Domain)
	}
	return nil
}

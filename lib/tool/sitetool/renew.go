package sitetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/renewal"
	"iwx/lib/sys/fault"
)

type renewVerb struct {
	Force  bool   `help:"Get a new certificate even if no renewal is due, for example after the key has leaked."`
	Domain string `arg:"" optional:"" complete:"site" help:"Renew only this site's certificate, even after a recent failure."`
}

// Run has the authority issue the certificates that are due, or a new one for a site. Without a site, it also
// finishes deletions; iwx-queued(8) runs that when there are any. Repeating it is safe.
func (v *renewVerb) Run(c *cli.Context, server *local.Server) error {
	switch {
	case v.Domain == "" && v.Force:
		return fault.Hint(fault.New(fault.Usage, "--force requires a domain"), "iwx-site renew --force DOMAIN")
	case v.Domain == "":
		return renewal.Due(c, server)
	}
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	if row.Challenges == "" {
		return fault.Hint(fault.New(fault.Failed, "the certificate of %s is not renewed automatically", row.Domain), "iwx-site edit %s --tls auto", row.Domain)
	}
	urgency := renewal.Now
	if v.Force {
		urgency = renewal.Anew
	}
	if err := renewal.Renew(c, server, []string{row.Domain}, urgency); err != nil {
		return err
	}
	// If the site still has the same certificate, none was due: say so.
	after, err := server.Store.ACMECertificate(c, row.Domain)
	if err == nil && after.Digest == row.Certificate {
		c.Notef("the certificate of %s is not due for renewal; the next check is on %s", row.Domain, after.Next.Local().Format(time.DateOnly))
		c.Notef("hint: to renew it anyway: iwx-site renew --force %s", row.Domain)
	}
	return err
}

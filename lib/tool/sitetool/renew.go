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
	Force  bool   `help:"Have a new certificate issued, although none is due: the key has leaked, say."`
	Domain string `arg:"" optional:"" complete:"site" help:"Only this site, and now, also after a failure."`
}

// Run has the authority issue the certificates that are due, or a new one for a site. Without a site, it also
// finishes deletions; iwx-queued(8) runs that when there are any. Repeating it is safe.
func (v *renewVerb) Run(c *cli.Context, server *local.Server) error {
	switch {
	case v.Domain == "" && v.Force:
		return fault.Hint(fault.New(fault.Usage, "--force is for one site"), "iwx-site renew --force DOMAIN")
	case v.Domain == "":
		return renewal.Due(c, server)
	}
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	if row.Challenges == "" {
		return fault.Hint(fault.New(fault.Failed, "the certificate of %s is not issued by an authority", row.Domain), "iwx-site edit %s --tls auto", row.Domain)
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
		c.Notef("the certificate of %s is not due yet; the authority is asked again on %s", row.Domain, after.Next.Local().Format(time.DateOnly))
		c.Notef("hint: to have a new one all the same: iwx-site renew --force %s", row.Domain)
	}
	return err
}

package sitetool

import (
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
)

type passwordVerb struct {
	Hash   bool `xor:"what" help:"Read a hash from another server's shadow(5) instead of a password."`
	Delete bool `xor:"what" help:"Delete the password."`
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run sets or deletes the SFTP password of a site's user.
func (v *passwordVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	hash, done := "", "deleted the SFTP password of site"
	if !v.Delete {
		if hash, err = v.read(c, row.User); err != nil { // before the sites are locked: typing takes time
			return err
		}
		done = "set the SFTP password of site"
	}
	err = cascade.Edit(c, server, v.Domain, done, v.Flags, func(p *plan.Plan, s *site.Site) error {
		p.Change.KeepsHosts = true
		s.Password = hash
		return nil
	})
	if err == nil && hash != "" && !server.Config.Site.SFTPPasswords {
		c.Warnf("the password has no effect until you allow passwords: iwx-cluster-setup config set site.sftp_passwords=true")
	}
	return err
}

// read returns the hash of the new password.
func (v *passwordVerb) read(c *cli.Context, user string) (string, error) {
	text, err := c.ReadNewSecret("SFTP password for " + user)
	if err != nil {
		return "", err
	}
	if v.Hash {
		text = strings.TrimSpace(text)
		return text, site.CheckPassword(text)
	}
	labelled, err := mail.Hash(c, text) // the same rules apply
	_, hash, _ := strings.Cut(labelled, "}")
	return hash, err
}

package sitetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
)

type editVerb struct {
	plan.Edit
	Publish bool `help:"Proceed even if visitors then get something that was protected."`
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run changes the settings that the flags name, and renders the site's virtual host again.
func (v *editVerb) Run(c *cli.Context, server *local.Server) error {
	return cascade.Edit(c, server, v.Domain, "changed site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		p.Change.Publish = v.Publish
		return p.Edit(s, &v.Edit)
	})
}

type suspendVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run suspends the site: it shows a page that says so, and its user is locked out. Nothing is
// deleted. Repeating it is no error.
func (v *suspendVerb) Run(c *cli.Context, server *local.Server) error {
	defer lifecycle.HoldSiteMail(c, server, v.Domain)
	return cascade.Edit(c, server, v.Domain, "suspended site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		s.SetSuspended(true)
		p.DropBadCertificate(s)
		sites.PauseDatabases(c, server, s)
		return nil
	})
}

type resumeVerb struct {
	Publish bool `help:"Proceed even if visitors then get something that was protected."`
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run takes suspend back. Repeating it is no error.
func (v *resumeVerb) Run(c *cli.Context, server *local.Server) error {
	defer lifecycle.NoteSiteMail(c, server, v.Domain)
	began := false
	err := cascade.Edit(c, server, v.Domain, "resumed site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		p.Change.Publish, began = v.Publish, true
		if s.SetSuspended(false); s.Suspended {
			c.Warnf("site %s stays offline until its account is resumed: iwx-account resume %s", s.Domain, s.User)
		}
		sites.PauseDatabases(c, server, s)
		return nil
	})
	if err == nil || !began {
		return err
	}
	if row, _ := sites.Find(c, server, v.Domain); row != nil && row.Suspended { // Its databases were resumed in vain.
		sites.PauseDatabases(c, server, &row.Site)
	}
	return err
}

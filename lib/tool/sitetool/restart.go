package sitetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

type restartVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run replaces the site's PHP and programs on every server. It always waits for the nodes that can be reached, since a deployment
// script may delete the old release next.
func (v *restartVerb) Run(c *cli.Context, server *local.Server) error {
	editor, row, err := cascade.LockSite(c, server, v.Domain)
	if err != nil {
		return err
	}
	spec := row.Spec
	if err := checkActive(&spec); err != nil {
		return err
	}
	if spec.Pool == "" && len(spec.Programs) == 0 {
		return fault.Hint(fault.New(fault.Failed, "site %s does not use PHP and has no programs, so there is nothing to restart", spec.Domain), "iwx-site show %s", spec.Domain)
	}
	cascade.CountRestart(&spec)
	ch := &sites.Change{Restart: true}
	ch.Specs = []site.Spec{spec}
	if len(spec.Programs) == 0 {
		return cascade.ApplyNow(c, editor, ch, "restarted site "+spec.Domain, v.Flags)
	}
	if err := cascade.ApplyNow(c, editor, ch, "restarting site "+spec.Domain, v.Flags); err != nil {
		return err
	}
	if err := cascade.AwaitApplication(c, server, &spec.Site, v.Timeout); err != nil {
		return err
	}
	if why, hint := sitecheck.WorkersWait(server, &spec); why != "" {
		c.Warnf("%s; %s", why, hint)
	}
	return cascade.AwaitWorkers(c, server, &spec.Site, "", v.Timeout)
}

// checkActive fails if a site may not run programs.
func checkActive(s *site.Spec) error {
	switch {
	case s.Deleted:
		return fault.Hint(fault.New(fault.Failed, "site %s is being deleted", s.Domain), "iwx-site show %s", s.Domain)
	case s.Suspended:
		return fault.Hint(fault.New(fault.Failed, "site %s is suspended", s.Domain), "iwx-site resume %s", s.Domain)
	}
	return nil
}

package sitetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

type purgeVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run empties the site's page cache and restarts its PHP on every server, and waits for the nodes that can be reached.
func (v *purgeVerb) Run(c *cli.Context, server *local.Server) error {
	editor, row, err := cascade.LockSite(c, server, v.Domain)
	if err != nil {
		return err
	}
	if err := checkCached(&row.Spec); err != nil {
		return err
	}
	return cascade.PurgeRows(c, editor, []state.SiteRow{*row}, v.Flags)
}

// checkCached fails unless a site's pages are cached.
func checkCached(s *site.Spec) error {
	if err := checkActive(s); err != nil || s.HasCache() {
		return err
	}
	return fault.Hint(fault.New(fault.Failed, "site %s has no page cache", s.Domain), "turn it on: iwx-site edit %s --cache 30s", s.Domain)
}

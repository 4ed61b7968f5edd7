package sitetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

type purgeVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run empties the site's page cache on every server, and waits for the nodes that can be reached.
func (v *purgeVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	if err := checkActive(&row.Spec); err != nil {
		return err
	}
	if !row.HasCache() {
		return fault.Hint(fault.New(fault.Failed, "site %s has no page cache", row.Domain), "turn it on: iwx-site edit %s --cache 30s", row.Domain)
	}
	return cascade.Purge(c, server, v.Flags, func(s *site.Site) bool { return s.Domain == row.Domain })
}

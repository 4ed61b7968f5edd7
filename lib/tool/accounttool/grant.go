package accounttool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/lifecycle"
)

type grantVerb struct {
	accountArg
	Domains []string `arg:"" name:"domain" complete:"domain" help:"Domains that the account does not own."`
}

// Run lets the account's sites send as the domains.
func (v *grantVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.Grant(c, server, v.User, v.Domains)
}

type revokeVerb grantVerb

// Run revokes the account's grants for the domains.
func (v *revokeVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.Revoke(c, server, v.User, v.Domains)
}

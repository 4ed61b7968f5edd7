package accounttool

import (
	"iwx/lib/archive/document"
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/accounts"
)

type dumpVerb struct {
	JSON    bool     `name:"json" help:"Print the output as JSON."`
	Secrets bool     `help:"Include passwords, password hashes and private keys."`
	Users   []string `arg:"" name:"user" optional:"" complete:"account" help:"The accounts (default: all)."`
}

// Run prints a file that apply accepts.
func (v *dumpVerb) Run(c *cli.Context, server *local.Server) error {
	list, err := accounts.Dump(c, server, v.Users, v.Secrets)
	if err == nil {
		_, err = c.Stdout.Write(document.Format(list, len(v.Users) != 1, v.JSON))
	}
	return err
}

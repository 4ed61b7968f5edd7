package accounttool

import (
	"iwx/lib/archive/document"
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/accounts"
)

type dumpVerb struct {
	JSON       bool     `name:"json" help:"Print the output as JSON."`
	Secrets    bool     `help:"Include passwords, password hashes and private keys."`
	NoDefaults bool     `help:"Omit the fields that have their default values."`
	Users      []string `arg:"" name:"user" optional:"" complete:"account" help:"The accounts (default: all)."`
}

// Run prints a file that apply accepts.
func (v *dumpVerb) Run(c *cli.Context, server *local.Server) error {
	list, err := accounts.Dump(c, server, v.Users, v.Secrets)
	if err != nil {
		return err
	}
	style := document.Style{List: len(v.Users) != 1, JSON: v.JSON, NoDefaults: v.NoDefaults}
	_, err = c.Stdout.Write(document.Format(list, style))
	return err
}

package databasetool

import (
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
)

// FormerVerbs are the verbs as they were released in iwx-site. They differ only in how they take a password.
type FormerVerbs struct {
	databaseVerbs
	User struct {
		Add    formerUserAdd  `cmd:"" help:"Create a database user."`
		Edit   formerUserEdit `cmd:"" help:"Change a database user's privileges or password."`
		Delete userDeleteVerb `cmd:"" help:"Delete a database user."`
	} `cmd:"" help:"Manage database users."`
}

type hashArgument struct {
	Hash string `placeholder:"HASH" secret:"" help:"Password hash from another server: * and 40 hex digits."`
}

func (f hashArgument) read(c *cli.Context, user string) (string, bool, error) {
	if f.Hash != "" {
		return strings.ToUpper(f.Hash), true, nil
	}
	return passwordFlags{}.read(c, user)
}

type formerUserAdd struct {
	hashArgument
	userArgs
}

// Run creates a database user.
func (v *formerUserAdd) Run(c *cli.Context, server *local.Server) error {
	return v.add(c, server, v.read)
}

type formerUserEdit struct {
	Password bool `help:"Change the password, which is prompted for or read from standard input."`
	hashArgument
	userEditVerb
}

// Run changes a database user's privileges, password or both.
func (v *formerUserEdit) Run(c *cli.Context, server *local.Server) error {
	if v.Password || v.Hash != "" {
		return v.change(c, server, v.read)
	}
	return v.change(c, server, nil)
}

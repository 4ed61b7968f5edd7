package local

import (
	"iwx/lib/cli"
	"iwx/lib/cluster/join"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// maxToken limits how much of a file is read: a longer one is not a token.
const maxToken = 65 << 10

// tokenShape matches the beginning of a token.
var tokenShape = input.Pattern(`(?i)^\s*iwx[0-9]+-`)

// CheckTokenFile fails if arg, which should name a file, is a token: ps(1) and the shell's history show
// arguments.
func CheckTokenFile(arg string) error {
	if !tokenShape().MatchString(arg) {
		return nil
	}
	id := "ID"
	if token, err := join.ParseToken(arg); err == nil {
		id = token.ID.String()
	}
	return fault.Hint(fault.New(fault.Usage, "a token was given as an argument, so it is now in your shell history and was visible to other users"),
		"revoke it on the manager and create a new one: iwx-node token revoke %s; iwx-node add NAME\nthen run iwx-cluster-setup node here and enter it at the prompt, or pass a FILE or -", id)
}

// ReadToken reads a join token from a file, or from standard input for "-". It returns nil if file is "".
func ReadToken(c *cli.Context, file string) (*join.Token, error) {
	if err := CheckTokenFile(file); err != nil || file == "" {
		return nil, err
	}
	text, source, err := c.ReadInput(file, maxToken)
	if err != nil {
		return nil, fault.WithCode(err, fault.Failed)
	}
	token, err := join.ParseToken(string(text))
	if err != nil {
		return nil, fault.Errorf("%s: %w", source, err)
	}
	return &token, nil
}

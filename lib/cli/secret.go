package cli

import (
	"strings"

	"iwx/lib/sys/fault"
)

// ReadSecret reads a password from standard input. On a terminal, it asks for it.
func (c *Context) ReadSecret(prompt string) (string, error) {
	if c.IsTerminal(c.Stdin) {
		return c.Secret(prompt)
	}
	const most = 4096 // bytes
	text, _, err := c.ReadInput("-", most)
	return strings.TrimRight(string(text), "\r\n"), err
}

// ReadNewSecret is ReadSecret, but asks twice on a terminal.
func (c *Context) ReadNewSecret(prompt string) (string, error) {
	text, err := c.ReadSecret(prompt)
	if err != nil || !c.IsTerminal(c.Stdin) {
		return text, err
	}
	again, err := c.Secret("again")
	if err == nil && again != text {
		err = fault.New(fault.Usage, "the passwords do not match")
	}
	return text, err
}

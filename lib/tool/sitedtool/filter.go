package sitedtool

import (
	"syscall"

	"iwx/lib/cli"
	"iwx/lib/site/ownphp"
	"iwx/lib/sys/fault"
)

// execFiltered is the ExecStart of the manager's own PHP-FPM and Apache.
func (g *grammar) execFiltered(c *cli.Context) error {
	if g.Filter == "" {
		return fault.Hint(fault.New(fault.Config, "unexpected argument %q", g.Command[0]), "iwx-sited --help")
	}
	if g.Command == nil {
		return fault.Hint(fault.New(fault.Config, "--filter needs a command"), "see LOCKS in iwx-storage(7)")
	}
	syscall.Umask(c.Umask)
	return ownphp.Exec(c.Root, g.Filter, g.Command, c.LogStream())
}

// unfilter is run before the package is removed.
func unfilter(c *cli.Context) error {
	left, err := ownphp.Disable(c, c.Root)
	for _, what := range left {
		c.Warnf("file locks will fail until a restart of %s", what)
	}
	return err
}

package nodetool

import (
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// The limits of a silence.
const (
	longestSilence = 90 * 24 * time.Hour
	longestReason  = 200 // bytes
)

type silenceVerb struct {
	For    time.Duration `required:"" placeholder:"TIME" help:"How long, such as 2h or 7d; at most 90d."`
	Reason string        `placeholder:"TEXT" help:"Note to show in the status."`
	Names  []string      `arg:"" name:"name" complete:"server" help:"Server names or patterns."`
}

// Run silences the servers. Repeating it sets a new end.
func (v *silenceVerb) Run(c *cli.Context) error {
	if v.For < time.Second || v.For > longestSilence {
		return fault.New(fault.Usage, "--for %s is out of range 1s..%s", human.Duration(v.For), human.Duration(longestSilence))
	}
	if len(v.Reason) > longestReason {
		return fault.New(fault.Usage, "--reason is longer than %d bytes", longestReason)
	}
	return silence(c, v.Names, c.Now().Add(v.For), v.Reason, "silenced for "+human.Duration(v.For))
}

type unsilenceVerb struct {
	Names []string `arg:"" name:"name" complete:"server" help:"Server names or patterns."`
}

// Run ends the silences. It is no error if there are none.
func (v *unsilenceVerb) Run(c *cli.Context) error { return silence(c, v.Names, time.Time{}, "", "on") }

func silence(c *cli.Context, patterns []string, until time.Time, reason, result string) error {
	server, err := local.OpenManager(c, "alerts can only be silenced on the manager")
	if err != nil {
		return err
	}
	names, err := server.SelectServers(c, patterns, nil)
	if err != nil {
		return err
	}
	known, err := server.SelectServers(c, []string{"*"}, nil)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return fault.Hint(fault.New(fault.Usage, "no such server %q", name), "servers: %s", human.JoinAtMost(known, 12))
		}
	}
	if err := server.Store.Silence(c, names, until, server.Operator(), reason); err != nil {
		return err
	}
	server.Poke()
	c.Notef("alerts about %s are %s", human.JoinAtMost(names, 12), result)
	return nil
}

package lbtool

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// networkArgs are the networks that a verb is about.
type networkArgs struct {
	From    string        `placeholder:"FILE" complete:"file" help:"Read them from a file, one per line; - is standard input."`
	NoWait  bool          `help:"Return without waiting for the servers."`
	Timeout time.Duration `name:"wait-timeout" default:"1m" placeholder:"TIME" help:"Maximum time to wait; the servers continue regardless."`
}

// read parses the arguments and the file. The error names all that are invalid.
func (a *networkArgs) read(c *cli.Context, args []string) (list []netip.Prefix, err error) {
	if a.From != "" {
		text, _, err := c.ReadInput(a.From, 8<<20)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			if comment := strings.IndexAny(line, "#;"); comment >= 0 {
				line = line[:comment]
			}
			args = append(args, strings.Fields(line)...)
		}
	} else if len(args) == 0 {
		return nil, fault.Hint(fault.New(fault.Usage, "missing address or network"), "for example 203.0.113.7 or 198.51.100.0/24")
	}
	var wrong fault.List
	for _, text := range strings.FieldsFunc(strings.Join(args, ","), func(r rune) bool { return r == ',' }) {
		network, err := client.ParseNetwork(text)
		list = append(list, network)
		wrong.Add(err)
	}
	slices.SortFunc(list, netip.Prefix.Compare)
	return slices.Compact(list), wrong.Join()
}

// await waits until the servers have applied the bans.
func (a *networkArgs) await(c *cli.Context, b *balancing) error {
	if b.Poke(); a.NoWait {
		return nil
	}
	return b.AwaitBans(c, cmp.Or(a.Timeout, local.Forever))
}

func networkText(p netip.Prefix) string {
	if p.IsSingleIP() {
		return p.Addr().String()
	}
	return p.String()
}

func networksText(list []netip.Prefix) string {
	return human.JoinAtMost(lists.Map(list, networkText), 3)
}

type banVerb struct {
	networkArgs
	For      time.Duration `placeholder:"TIME" help:"Lift the ban after this time (default: never)."`
	Reason   string        `placeholder:"TEXT" help:"Note to show in the list."`
	Networks []string      `arg:"" optional:"" name:"network" help:"Addresses or networks."`
}

// Run bans the networks, all or none. Banning one again can only extend its ban.
func (v *banVerb) Run(c *cli.Context, b *balancing) error {
	networks, err := v.read(c, v.Networks)
	if err != nil {
		return err
	}
	if len(networks) == 0 {
		return fault.New(fault.Usage, "%s has no addresses", v.From)
	}
	if err := b.Ban(c, networks, v.For, v.Reason); err != nil {
		return err
	}
	if v.For > 0 {
		c.Notef("banned %s for %s", networksText(networks), human.Duration(v.For))
	} else {
		c.Notef("banned %s", networksText(networks))
	}
	return v.await(c, b)
}

type unbanVerb struct {
	networkArgs
	Networks []string `arg:"" optional:"" name:"network" complete:"ban" help:"Addresses or networks; a network includes the bans within it."`
}

// Run lifts bans. It fails if a wider ban still blocks one of the networks.
func (v *unbanVerb) Run(c *cli.Context, b *balancing) error {
	networks, err := v.read(c, v.Networks)
	if err != nil {
		return err
	}
	bans, err := b.Store.Bans(c)
	if err != nil {
		return err
	}
	asked, banned := lists.Set(networks), map[netip.Prefix]bool{}
	var lifted []netip.Prefix
	for _, ban := range bans {
		if banned[ban.Network] = !enclosing(ban.Network, asked).IsValid(); !banned[ban.Network] {
			lifted = append(lifted, ban.Network)
		}
	}
	var wrong fault.List
	for _, network := range networks {
		if wider := enclosing(network, banned); wider.IsValid() {
			wrong.Add(fault.Hint(fault.New(fault.Failed, "%s is still banned as part of %s", networkText(network), wider), "iwx-lb unban %s", wider))
		}
	}
	if lifted == nil {
		if len(wrong) == 0 {
			c.Notef("%s is not banned; nothing changed", networksText(networks))
			return v.await(c, b)
		}
		return wrong.Join()
	}
	if err := b.Store.DeleteBans(c, lifted); err != nil {
		return err
	}
	c.Notef("unbanned %s", networksText(lifted))
	wrong.Add(v.await(c, b))
	return wrong.Join()
}

// enclosing returns the network in a set that is or contains p, or else an invalid one.
func enclosing(p netip.Prefix, set map[netip.Prefix]bool) netip.Prefix {
	for bits := range p.Bits() + 1 {
		if wider, _ := p.Addr().Prefix(bits); set[wider] {
			return wider
		}
	}
	return netip.Prefix{}
}

type bansVerb struct {
	cli.Output
	Network string `arg:"" optional:"" complete:"ban" help:"List only the bans that affect this address or network."`
}

// Run lists the bans.
func (v *bansVerb) Run(c *cli.Context, b *balancing) error {
	bans, err := b.Store.Bans(c)
	if err != nil {
		return err
	}
	if v.Network != "" {
		network, err := client.ParseNetwork(v.Network)
		if err != nil {
			return err
		}
		bans = lists.Filter(bans, func(ban state.Ban) bool { return ban.Network.Overlaps(network) })
	}
	return cli.Table[state.Ban]{Singular: "ban", Plural: "bans", Empty: "no bans", Columns: []cli.Column[state.Ban]{
		{Name: "network", Value: func(ban state.Ban) any { return networkText(ban.Network) }},
		{Name: "since", Value: func(ban state.Ban) any { return ban.Since }},
		{Name: "until", Value: func(ban state.Ban) any { return ban.Until }},
		{Name: "by", Value: func(ban state.Ban) any { return ban.Who }},
		{Name: "reason", Value: func(ban state.Ban) any { return ban.Reason }, OmitIfEmpty: true},
	}}.Write(c, v.Output, bans)
}

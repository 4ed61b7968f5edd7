package lbtool

import (
	"cmp"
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
	Agent   []string      `sep:"none" placeholder:"TEXT" help:"Web visitors whose user agent contains this text (repeatable)."`
	NoWait  bool          `help:"Return without waiting for the servers."`
	Timeout time.Duration `name:"wait-timeout" default:"1m" placeholder:"TIME" help:"Maximum time to wait; the servers continue regardless."`
}

// read parses the arguments and the file. The error names all that are invalid.
func (a *networkArgs) read(c *cli.Context, args []string) (named, listed []state.Ban, err error) {
	var words []string
	if a.From != "" {
		text, _, err := c.ReadInput(a.From, 8<<20)
		if err != nil {
			return nil, nil, err
		}
		for line := range strings.Lines(string(text)) {
			if comment := strings.IndexAny(line, "#;"); comment >= 0 {
				line = line[:comment]
			}
			words = append(words, strings.Fields(line)...)
		}
	} else if len(args)+len(a.Agent) == 0 {
		return nil, nil, fault.Hint(fault.New(fault.Usage, "missing address or network"), "for example 203.0.113.7 or 198.51.100.0/24")
	}
	var wrong fault.List
	named, listed = parseNetworks(args, &wrong), parseNetworks(words, &wrong)
	for _, agent := range a.Agent {
		agent = strings.TrimRight(agent, ".…") // iwx-site top shortens long ones.
		named = append(named, state.Ban{Agent: strings.ToLower(strings.TrimSpace(agent))})
	}
	return named, listed, wrong.Join()
}

func parseNetworks(args []string, wrong *fault.List) (list []state.Ban) {
	for _, text := range strings.FieldsFunc(strings.Join(args, ","), func(r rune) bool { return r == ',' }) {
		network, err := client.ParseNetwork(text)
		list = append(list, state.Ban{Network: network})
		wrong.Add(err)
	}
	slices.SortFunc(list, func(a, b state.Ban) int { return a.Network.Compare(b.Network) })
	return slices.Compact(list)
}

// await waits until the servers have applied the bans.
func (a *networkArgs) await(c *cli.Context, b *balancing) error {
	if b.Poke(); a.NoWait {
		return nil
	}
	return b.AwaitBans(c, cmp.Or(a.Timeout, local.Forever))
}

func bansText(list []state.Ban) string { return human.JoinAtMost(lists.Map(list, state.Ban.String), 3) }

type banVerb struct {
	networkArgs
	For      time.Duration `placeholder:"TIME" help:"Lift the ban after this time (default: never)."`
	Reason   string        `placeholder:"TEXT" help:"Note to show in the list."`
	Networks []string      `arg:"" optional:"" name:"network" help:"Addresses or networks."`
}

// Run bans the networks and user agents. Banning one again can only extend its ban.
func (v *banVerb) Run(c *cli.Context, b *balancing) error {
	named, listed, err := v.read(c, v.Networks)
	if err != nil {
		return err
	}
	if len(named)+len(listed) == 0 {
		return fault.New(fault.Usage, "%s has no addresses", v.From)
	}
	bans, err := b.Ban(c, named, listed, v.For, v.Reason)
	if err != nil {
		return err
	}
	if v.For > 0 {
		c.Notef("banned %s for %s", bansText(bans), human.Duration(v.For))
	} else {
		c.Notef("banned %s", bansText(bans))
	}
	return v.await(c, b)
}

type unbanVerb struct {
	networkArgs
	Networks []string `arg:"" optional:"" name:"network" complete:"ban" help:"Addresses or networks; a network includes the bans within it."`
}

// Run lifts bans. It fails if a wider ban still blocks one of the networks.
func (v *unbanVerb) Run(c *cli.Context, b *balancing) error {
	named, listed, err := v.read(c, v.Networks)
	if err != nil {
		return err
	}
	bans, err := b.Store.Bans(c)
	if err != nil {
		return err
	}
	named = append(named, listed...)
	asked, banned := lists.Set(named), map[state.Ban]bool{}
	var lifted []state.Ban
	for _, ban := range bans {
		if ban = (state.Ban{Network: ban.Network, Agent: ban.Agent}); enclosing(ban, asked) != nil {
			lifted = append(lifted, ban)
		} else {
			banned[ban] = true
		}
	}
	var wrong fault.List
	for _, ban := range named {
		if wider := enclosing(ban, banned); wider != nil && wider.Agent != "" {
			wrong.Add(fault.Hint(fault.New(fault.Failed, "%s is still banned, because it contains %q", ban, wider.Agent), "lift that ban too"))
		} else if wider != nil {
			wrong.Add(fault.Hint(fault.New(fault.Failed, "%s is still banned as part of %s", ban, wider), "iwx-lb unban %s", wider))
		}
	}
	if lifted == nil {
		if len(wrong) == 0 {
			c.Notef("%s is not banned; nothing changed", bansText(named))
			return v.await(c, b)
		}
		return wrong.Join()
	}
	if err := b.Store.DeleteBans(c, lifted); err != nil {
		return err
	}
	c.Notef("unbanned %s", bansText(lifted))
	wrong.Add(v.await(c, b))
	return wrong.Join()
}

// enclosing returns the ban in a set that blocks everybody whom b blocks, or nil.
func enclosing(b state.Ban, set map[state.Ban]bool) *state.Ban {
	if b.Agent != "" {
		for wider := range set {
			if wider.Agent != "" && strings.Contains(b.Agent, wider.Agent) {
				return &wider
			}
		}
	}
	for bits := range b.Network.Bits() + 1 {
		if wider, _ := b.Network.Addr().Prefix(bits); set[state.Ban{Network: wider}] {
			return &state.Ban{Network: wider}
		}
	}
	return nil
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
		{Name: "network", Value: func(ban state.Ban) any {
			if ban.Agent != "" {
				return ""
			}
			return ban.String()
		}},
		{Name: "since", Value: func(ban state.Ban) any { return ban.Since }},
		{Name: "until", Value: func(ban state.Ban) any { return ban.Until }},
		{Name: "by", Value: func(ban state.Ban) any { return ban.Who }},
		{Name: "reason", Value: func(ban state.Ban) any { return ban.Reason }, OmitIfEmpty: true},
		{Name: "agent", Value: func(ban state.Ban) any { return ban.Agent }, OmitIfEmpty: true},
	}}.Write(c, v.Output, bans)
}

package nodetool

import (
	"cmp"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/view"
)

type tokenVerbs struct {
	List   tokenListVerb   `cmd:"" journal:"no" help:"List the tokens."`
	Revoke tokenRevokeVerb `cmd:"" help:"Revoke a token."`
}

type tokenListVerb struct {
	cli.Output
	Open bool `help:"List only tokens that can still be used."`
}

// Run lists the tokens, the newest first.
func (v *tokenListVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "tokens are kept on the manager")
	if err != nil {
		return err
	}
	tokens, err := server.Store.Tokens(c)
	if err != nil {
		return err
	}
	if v.Open {
		tokens = slices.DeleteFunc(tokens, func(k cluster.Token) bool { return k.State(c.Now()) != cluster.TokenOpen })
	}
	type k = cluster.Token
	now := c.Now()
	table := cli.Table[k]{Singular: "token", Plural: "tokens", Columns: []cli.Column[k]{
		{Name: "id", Value: func(t k) any { return t.ID }},
		{Name: "node", Value: func(t k) any { return t.Name }},
		{Name: "state", Value: func(t k) any {
			if t.State(now) == cluster.TokenOpen {
				return human.Mark{Text: t.State(now), Level: human.Good}
			}
			return human.Mark{Text: t.State(now), Level: human.Plain}
		}},
		{Name: "expires", Value: func(t k) any { return t.ExpiresAt }},
		{Name: "address", Value: func(t k) any { return view.Address(t.Address) }},
		{Name: "used_by", Value: func(t k) any { return t.UsedBy }},
		{Name: "from", Value: func(t k) any { return string(t.From) }, Detail: true},
		{Name: "rejoin", Value: func(t k) any { return t.Rejoin != "" }, Detail: true},
		{Name: "created", Value: func(t k) any { return t.CreatedAt }, Detail: true},
		{Name: "used", Value: func(t k) any { return t.UsedAt }, Detail: true},
		{Name: "revoked", Value: func(t k) any { return t.RevokedAt }, Detail: true},
		{Name: "node_id", Value: func(t k) any { return t.NodeID }, Detail: true},
	}}
	return table.Write(c, v.Output, tokens)
}

type tokenRevokeVerb struct {
	Token string `arg:"" complete:"token" help:"Token ID, or the name of its node."`
}

// Run revokes a token. If it is void already, nothing changes.
func (v *tokenRevokeVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "tokens can only be revoked on the manager")
	if err != nil {
		return err
	}
	tokens, err := server.Store.Tokens(c)
	if err != nil {
		return err
	}

	// The token with that id, else the open one for a node of that name, else the newest one for it.
	named := func(k cluster.Token) bool { return k.Name == v.Token }
	found := cmp.Or(
		lists.Find(tokens, func(k cluster.Token) bool { return k.ID == strings.ToLower(v.Token) }),
		lists.Find(tokens, func(k cluster.Token) bool { return named(k) && k.State(c.Now()) == cluster.TokenOpen }),
		lists.Find(tokens, named))
	if found == nil {
		return fault.Hint(fault.New(fault.Failed, "no token with the ID or node name %q", v.Token), "iwx-node token list")
	}
	switch word := found.State(c.Now()); word {
	case cluster.TokenOpen, cluster.TokenUsed: // for a used one, RevokeToken returns the error
	case cluster.TokenExpired:
		c.Notef("token %s, for %s, expired %s; nothing changed", found.ID, found.Name, human.Ago(found.ExpiresAt, server.Now()))
		return nil
	default:
		c.Notef("token %s, for %s, was %s %s; nothing changed", found.ID, found.Name, word, human.Ago(found.RevokedAt, server.Now()))
		return nil
	}
	if err := server.Store.RevokeToken(c, found.ID, c.Now()); err != nil {
		return err
	}
	server.Poke()
	c.Notef("revoked token %s, for %s", found.ID, found.Name)
	return nil
}

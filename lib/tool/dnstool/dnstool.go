// Package dnstool is iwx-dns(8), which manages the zones that the cluster serves.
package dnstool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/tool/dnsverbs"
)

// Tool returns iwx-dns.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-dns",
		Summary:  "manage DNS zones and records",
		Grammar:  func() any { return &grammar{} },
		Complete: func(c *cli.Context, _ string) []cli.Candidate { return dnsverbs.Complete(c) },
		Examples: dnsverbs.Examples(),
	}
}

type grammar struct{ dnsverbs.Verbs }

// ProvideServer opens this server for verbs that take it, see cli.Tool.
func (*grammar) ProvideServer(c *cli.Context) (*local.Server, error) { return dnsverbs.Open(c) }

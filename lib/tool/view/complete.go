package view

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster/prereq"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/lists"
)

// columns has a line for each verb that takes -o: its type, and the names of its columns. A verb only builds its table
// after it has done its work, so TestColumnsFile in testscripts/conventions generates this file from the source.
//
//go:embed columns.txt
var columns string

// Completer returns a cli.Tool.Complete that asks own for the kinds of which Complete knows nothing.
func Completer(own func(*cli.Context, string) []cli.Candidate) func(*cli.Context, string) []cli.Candidate {
	return func(c *cli.Context, kind string) []cli.Candidate {
		if list, known := completeShared(c, kind); known {
			return list
		}
		return own(c, kind)
	}
}

// Complete is the cli.Tool.Complete for the kinds that several tools have.
func Complete(c *cli.Context, kind string) []cli.Candidate {
	list, _ := completeShared(c, kind)
	return list
}

// Offer returns candidates without descriptions.
func Offer(values []string) []cli.Candidate {
	return lists.Map(values, func(value string) cli.Candidate { return cli.Candidate{Value: value} })
}

func completeShared(c *cli.Context, kind string) (list []cli.Candidate, known bool) {
	if verb, ok := strings.CutPrefix(kind, "columns of "); ok {
		_, rest, _ := strings.Cut(columns, "\n"+verb+" ")
		names, _, _ := strings.Cut(rest, "\n")
		return Offer(strings.Fields(names)), true
	}
	switch kind {
	case "check":
		return Offer(prereq.Names()), true
	case "server", "node", "mailbox", "site", "site-alias", "database", "database-user":
		if server, err := local.Open(c); err == nil {
			list = completeStored(c, server, kind)
		}
		return list, true
	}
	return nil, false
}

// completeStored offers objects from the state. After an error there is merely less to offer.
func completeStored(c *cli.Context, server *local.Server, kind string) (list []cli.Candidate) {
	offer := func(of, value, help string) {
		if of == kind && value != "" {
			list = append(list, cli.Candidate{Value: value, Help: help})
		}
	}
	switch kind {
	case "server", "node":
		if server.IsManager() {
			offer("server", server.Identity.Name, "the manager")
		}
		nodes, _, _ := nodestatus.Nodes(c, server)
		for _, n := range nodes {
			help := n.QueueState()
			if b := n.Status.Blocked; b != nil {
				help += fmt.Sprintf(" at %d", b.Seq)
			}
			offer(kind, n.Name, help)
		}
	case "mailbox":
		directory, err := server.Store.Mail(c)
		if err != nil {
			return nil
		}
		for _, a := range directory.Addresses {
			if !a.IsAlias() {
				offer(kind, a.Name, "")
			}
		}
	default:
		sites, _ := server.Store.Sites(c)
		for _, s := range sites {
			offer("site", s.Domain, s.User)
			if !slices.ContainsFunc(s.Names(), func(name string) bool { return slices.Contains(c.Args, name) }) {
				continue
			}
			for _, alias := range s.Aliases {
				offer("site-alias", alias, "")
			}
			offer("database", s.Database, "")
			for _, d := range s.Databases {
				offer("database", d.Name, "")
			}
			for _, u := range s.DatabaseUsers {
				offer("database-user", u.Name, "")
			}
		}
	}
	return list
}

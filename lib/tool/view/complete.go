package view

import (
	"iwx/lib/cli"
	"iwx/lib/local"
)

// CompleteSites offers the sites to the shell. It is a cli.Tool.Complete for the kind "site".
func CompleteSites(c *cli.Context, kind string) (list []cli.Candidate) {
	server, err := local.Open(c)
	if err != nil || kind != "site" {
		return nil
	}
	sites, _ := server.Store.Sites(c)
	for i := range sites {
		list = append(list, cli.Candidate{Value: sites[i].Domain, Help: sites[i].User})
	}
	return list
}

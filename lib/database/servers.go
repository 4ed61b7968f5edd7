package database

import (
	"context"
	"errors"

	"iwx/lib/local"
	"iwx/lib/site"
)

// AdmitServers creates the accounts that the sites need to connect from every server of the cluster. Repeating it is safe.
func AdmitServers(ctx context.Context, here *local.Server) error {
	return eachAccount(ctx, here, func(s *Server, of *site.Database, c *Content) error { return s.LetInIfMissing(ctx, of, c) })
}

// PutLogins rewrites the login files of all sites after database.server has changed.
func PutLogins(ctx context.Context, here *local.Server) error {
	return eachAccount(ctx, here, func(s *Server, of *site.Database, _ *Content) error { _, err := s.PutLogin(of); return err })
}

// eachAccount calls do for each database of a site whose user exists, and continues after errors.
func eachAccount(ctx context.Context, here *local.Server, do func(*Server, *site.Database, *Content) error) error {
	sites, err := Sites(ctx, here.Store)
	if len(sites) == 0 || here.Config.Database.Server == "" {
		return err
	}
	s, c, err := Inspect(ctx, here, sites[0].Name) // the tables do not matter
	for _, of := range sites {
		if c.Accounts[of.Name] != nil {
			err = errors.Join(err, do(s, of, c))
		}
	}
	return err
}

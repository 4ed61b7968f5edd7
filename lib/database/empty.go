package database

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/site"
)

// EmptyDumpOf returns the path of the dump of a database that has not had tables yet. It differs from DumpOf, because
// a database that has a dump there and no tables counts as Lost.
func EmptyDumpOf(of *site.Database) string {
	return strings.TrimSuffix(DumpOf(of), ".sql") + ".empty.sql"
}

// dumpIfEmpty writes or removes the file EmptyDumpOf(of).
func (s *Server) dumpIfEmpty(ctx context.Context, of *site.Database, c *Content) error {
	file := filepath.Join("/", s.homes.Root, EmptyDumpOf(of))
	_, err := os.Lstat(s.dumpPath(of))
	if err == nil || c.Has(of.Name) {
		err = os.Remove(file)
	} else if c.Exists(of.Name) {
		_, err = s.DumpTo(ctx, of, file, c)
	}
	if errors.Is(err, fs.ErrNotExist) { // missing homes are reported elsewhere
		return nil
	}
	return err
}

// Recreate creates a lost database that has no dump, and those of its accounts that are missing.
func (s *Server) Recreate(ctx context.Context, of *site.Database, c *Content) error {
	if err := s.letInIfMissing(ctx, of, c); err != nil {
		return err
	}
	return s.exec(ctx, append(s.grant("ALL", of.Name, of.Name), "CREATE DATABASE "+quoteName(of.Name)+characterSet(""))...)
}

// RecreateIdleUsers creates the lost database users that have no privileges, and so return with no database.
func (s *Server) RecreateIdleUsers(ctx context.Context, of *site.Database, c *Content) error {
	others := slices.DeleteFunc(slices.Clone(of.Site.DatabaseUsers), func(u site.DatabaseUser) bool { return len(u.Grants) == 0 && c.accounts[u.Name] == nil })
	return s.PutUsers(ctx, &of.Site.Account, others, nil, c)
}

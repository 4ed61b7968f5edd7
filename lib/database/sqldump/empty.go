package sqldump

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/site"
)

// EmptyDumpOf returns the path of the dump of a database that has not had tables yet. It differs from DumpOf, because
// a database that has a dump there and no tables counts as Lost.
func EmptyDumpOf(of *site.Database) string {
	return strings.TrimSuffix(DumpOf(of), ".sql") + ".empty.sql"
}

// dumpIfEmpty writes or removes the file EmptyDumpOf(of).
func dumpIfEmpty(ctx context.Context, s *database.Server, of *site.Database, c *database.Content) error {
	file := filepath.Join("/", s.Homes.Root, EmptyDumpOf(of))
	_, err := os.Lstat(dumpPath(s, of))
	if err == nil || c.Has(of.Name) {
		err = os.Remove(file)
	} else if c.Exists(of.Name) {
		_, err = DumpTo(ctx, s, of, file, c)
	}
	if errors.Is(err, fs.ErrNotExist) { // missing homes are reported elsewhere
		return nil
	}
	return err
}

// Recreate creates a lost database that has no dump, and those of its accounts that are missing.
func Recreate(ctx context.Context, s *database.Server, of *site.Database, c *database.Content) error {
	if err := s.LetInIfMissing(ctx, of, c); err != nil {
		return err
	}
	return s.Exec(ctx, append(s.Grant("ALL", of.Name, of.Name), "CREATE DATABASE "+database.QuoteName(of.Name)+CharacterSet(""))...)
}

// RecreateIdleUsers creates the lost database users that have no privileges, and so return with no database.
func RecreateIdleUsers(ctx context.Context, s *database.Server, of *site.Database, c *database.Content) error {
	others := slices.DeleteFunc(slices.Clone(of.Site.DatabaseUsers), func(u site.DatabaseUser) bool { return len(u.Grants) == 0 && c.Accounts[u.Name] == nil })
	return s.PutUsers(ctx, &of.Site.Account, others, nil, c)
}

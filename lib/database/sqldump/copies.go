package sqldump

import (
	"context"
	"maps"
	"slices"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/site"
)

// Copies returns the copies and the replaced tables that restores have left beside each of the databases, by its name.
func Copies(ctx context.Context, here *local.Server, list []*site.Database) (map[string][]string, error) {
	if len(list) == 0 {
		return nil, nil
	}
	s, err := database.Open(ctx, here)
	if err != nil {
		return nil, err
	}
	c, err := s.Read(ctx, "mysql")
	byStem, copies := map[string][]string{}, map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(c.Collations)) {
		of := c.OriginalOf(name)
		byStem[of] = append(byStem[of], name)
	}
	for _, of := range list {
		copies[of.Name] = byStem[database.Stem(of.Name)]
	}
	return copies, err
}

// DropCopy drops one of the Copies of a database, unless that is being restored.
func DropCopy(ctx context.Context, here *local.Server, of *site.Database, name string) error {
	s, err := database.Open(ctx, here)
	if err != nil {
		return err
	}
	unlock, err := s.Lock(of.Name)
	if err != nil {
		return err
	}
	defer unlock()
	return s.Exec(ctx, database.DropDatabase(name), database.DropDatabase(database.BusyName(name)))
}

package sqldump

import (
	"context"
	"maps"
	"slices"
	"strings"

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

// GrantedCopies returns the databases on which an account has just the copyPrivileges. A restore grants those on each copy
// of a site's database, which tells it from a database that only has such a name.
func GrantedCopies(ctx context.Context, s *database.Server) (map[string]bool, error) {
	rows, err := s.Query(ctx, `SELECT DISTINCT Db FROM mysql.db WHERE Select_priv = _binary'Y' AND Lock_tables_priv = _binary'Y'
		AND Show_view_priv = _binary'Y' AND Trigger_priv = _binary'Y' AND Drop_priv = _binary'Y' AND Insert_priv = _binary'N' AND Create_priv = _binary'N'`)
	names := map[string]bool{}
	for _, row := range rows {
		pattern := database.Columns(row)[0]
		names[strings.ReplaceAll(pattern, `\`, "")] = true
	}
	return names, err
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

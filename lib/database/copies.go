package database

import (
	"context"
	"maps"
	"slices"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/input"
)

var copyName = input.Pattern(`^(.+?)(_before)?_\d{8}_\d{6}(_part\d+)?$`)

// originalOf returns the stem of the database beside which a restore has created the named one, or "".
func (c *Content) originalOf(name string) string {
	switch m := copyName().FindStringSubmatch(name); {
	case m == nil || c.accounts[name] != nil:
		return ""
	case c.accounts[m[1]+m[2]] != nil: // The name of a customer's database may end in _before.
		return m[1] + m[2]
	default:
		return m[1]
	}
}

// Copies returns the copies and the replaced tables that restores have left beside each of the databases, by its name.
func Copies(ctx context.Context, here *local.Server, list []*site.Database) (map[string][]string, error) {
	if len(list) == 0 {
		return nil, nil
	}
	s, err := Open(ctx, here)
	if err != nil {
		return nil, err
	}
	c, err := s.Read(ctx, "mysql")
	byStem, copies := map[string][]string{}, map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(c.collations)) {
		of := c.originalOf(name)
		byStem[of] = append(byStem[of], name)
	}
	for _, of := range list {
		copies[of.Name] = byStem[stem(of.Name)]
	}
	return copies, err
}

// DropCopy drops one of the Copies of a database, unless that is being restored.
func DropCopy(ctx context.Context, here *local.Server, of *site.Database, name string) error {
	s, err := Open(ctx, here)
	if err != nil {
		return err
	}
	unlock, err := s.lock(of)
	if err != nil {
		return err
	}
	defer unlock()
	return s.exec(ctx, dropDatabase(name), dropDatabase(busyName(name)))
}

package sqldump

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/input"
)

// outsideKey matches a foreign key into another database in a CREATE TABLE statement, and that database.
var outsideKey = input.Pattern(`(,\s*CONSTRAINT ` + backquoted + ` FOREIGN KEY \([^)]*\) REFERENCES (` + backquoted + `)\.` + backquoted + ` \([^)]*\)` +
	`(?: ON (?:DELETE|UPDATE) (?:CASCADE|RESTRICT|SET NULL|SET DEFAULT|NO ACTION))*)`)

// lendReferences lets the session create foreign keys into those of the databases that are its siblings, until revoke
// is called. It leaves privileges alone that its account has there anyway.
func lendReferences(ctx context.Context, l *database.Session, databases []string) (revoke func(), err error) {
	var grants, revokes, present []string
	for _, name := range l.Siblings {
		if !slices.Contains(databases, name) {
			continue
		}
		if present == nil {
			if present, err = l.Server.Query(ctx, "SELECT ''", "SELECT REPLACE(Db, '\\\\', '') FROM mysql.db WHERE User = "+database.QuoteText(l.User)); err != nil {
				return nil, err
			}
		}
		if !slices.Contains(present, name) {
			present, grants = append(present, name), append(grants, l.Server.Grant("REFERENCES", name, l.User)...)
			revokes = append(revokes, l.ForAccounts("REVOKE REFERENCES ON "+strings.ReplaceAll(l.Server.GrantPattern(name), "%", "%%")+" FROM %s")...)
		}
	}
	if grants == nil {
		return func() {}, nil
	}
	return func() { _ = l.Server.Exec(context.WithoutCancel(ctx), revokes...) }, l.Server.Exec(ctx, grants...)
}

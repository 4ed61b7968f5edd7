package database

import (
	"context"
	"maps"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// outsideKey matches a foreign key into another database in a CREATE TABLE statement, and that database.
var outsideKey = input.Pattern(`(,\s*CONSTRAINT ` + backquoted + ` FOREIGN KEY \([^)]*\) REFERENCES (` + backquoted + `)\.` + backquoted + ` \([^)]*\)` +
	`(?: ON (?:DELETE|UPDATE) (?:CASCADE|RESTRICT|SET NULL|SET DEFAULT|NO ACTION))*)`)

// siblingsOf returns the other databases of a site's user, as far as one account can reach them.
func siblingsOf(of *site.Database) []string {
	names := of.Site.DatabaseNames()
	for _, u := range of.Site.DatabaseUsers {
		names = slices.AppendSeq(names, maps.Keys(u.Grants))
	}
	return slices.DeleteFunc(lists.Unique(names), func(name string) bool { return name == of.Name })
}

// lendReferences lets the session create foreign keys into those of the databases that are its siblings, until revoke
// is called. It leaves privileges alone that its account has there anyway.
func (l *session) lendReferences(ctx context.Context, databases []string) (revoke func(), err error) {
	var grants, revokes, present []string
	for _, name := range l.siblings {
		if !slices.Contains(databases, name) {
			continue
		}
		if present == nil {
			if present, err = l.server.query(ctx, "SELECT ''", "SELECT REPLACE(Db, '\\\\', '') FROM mysql.db WHERE User = "+quoteText(l.user)); err != nil {
				return nil, err
			}
		}
		if !slices.Contains(present, name) {
			present, grants = append(present, name), append(grants, l.server.grant("REFERENCES", name, l.user)...)
			revokes = append(revokes, l.forAccounts("REVOKE REFERENCES ON "+strings.ReplaceAll(l.server.grantPattern(name), "%", "%%")+" FROM %s")...)
		}
	}
	if grants == nil {
		return func() {}, nil
	}
	return func() { _ = l.server.exec(context.WithoutCancel(ctx), revokes...) }, l.server.exec(ctx, grants...)
}

package database

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/sys/lists"
)

// A Dependency is a view, trigger, routine or event that names something in another database.
type Dependency struct {
	Database string
	Object   Object
	Needs    string // the other database
}

// String implements fmt.Stringer.
func (d Dependency) String() string {
	return fmt.Sprintf("%s %s.%s uses database %s", strings.ToLower(d.Object.Kind), d.Database, d.Object.Name, d.Needs)
}

// Dependencies returns how the named databases depend on each other. It needs no server for fewer than two.
func Dependencies(ctx context.Context, here *local.Server, names []string) ([]Dependency, error) {
	if len(names) < 2 {
		return nil, nil
	}
	s, err := Open(ctx, here)
	if err != nil {
		return nil, err
	}
	rows, err := s.Query(ctx, definitionQueries(names)...)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	var list []Dependency
	for _, name := range names {
		found, err := s.dependenciesOn(ctx, name, rows)
		if err != nil {
			return nil, err
		}
		list = append(list, found...)
	}
	return list, nil
}

// definitionQueries select the database, kind, name and text of all views and stored programs. Each query names one
// database, so that the server does not open the others.
func definitionQueries(names []string) (queries []string) {
	for _, name := range names {
		for _, query := range []string{
			"table_schema, 'VIEW', table_name, view_definition FROM information_schema.views WHERE table_schema",
			"trigger_schema, 'TRIGGER', trigger_name, action_statement FROM information_schema.triggers WHERE event_object_schema",
			"routine_schema, routine_type, routine_name, routine_definition FROM information_schema.routines WHERE routine_schema",
			"event_schema, 'EVENT', event_name, event_definition FROM information_schema.events WHERE event_schema",
		} {
			queries = append(queries, "SELECT "+query+" = "+QuoteText(name))
		}
	}
	return queries
}

// dependenciesOn searches the rows of definitionQueries for the objects of one database. Its name alone is not enough,
// since a table or an alias can have that name too.
func (s *Server) dependenciesOn(ctx context.Context, name string, rows []string) ([]Dependency, error) {
	var list []Dependency
	var objects []Object
	qualified := qualifiedBy(name)
	for _, row := range rows {
		fields := Columns(row)
		if fields[0] == name {
			continue
		}
		matches := qualified.FindAllStringSubmatch(fields[3], -1)
		if matches != nil && objects == nil {
			var err error
			objects, err = s.Objects(ctx, name)
			if err != nil {
				return nil, err
			}
		}
		for _, match := range matches {
			named := strings.ReplaceAll(match[1]+match[2]+match[3], "``", "`")
			if slices.ContainsFunc(objects, func(o Object) bool { return strings.EqualFold(o.Name, named) }) {
				list = append(list, Dependency{fields[0], Object{Kind: fields[1], Name: fields[2]}, name})
				break
			}
		}
	}
	return list, nil
}

// qualifiedBy matches the name of an object after that of a database. One of its groups has the former, without quotes.
func qualifiedBy(database string) *regexp.Regexp {
	spellings := lists.Join([]string{QuoteName(database), `"` + database + `"`}, "|", regexp.QuoteMeta)
	return regexp.MustCompile(`(?:` + spellings + `|\b` + regexp.QuoteMeta(database) + `)\s*\.\s*` +
		"(?:`((?:[^`]|``)+)`" + `|"([^"]+)"|([\pL\d_$]+))`)
}

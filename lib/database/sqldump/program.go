package sqldump

import (
	"context"
	"fmt"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/fault"
)

// This file reads views and stored programs from the server one by one. In a dump, the text of one program can imitate
// another with any definer, so a dump cannot say whose privileges its programs should have.

// A Program is a view, trigger, routine or event, as SHOW CREATE describes it.
type Program struct {
	Database string `json:"-"`
	Kind     string `json:"kind"` // see database.Object
	Name     string `json:"name"`
	Table    string `json:"table,omitempty"`    // of a trigger
	Definer  string `json:"definer"`            // user@host
	Orphaned bool   `json:"orphaned,omitempty"` // the definer did not exist at the time of the dump
	IsOwn    bool   `json:"own,omitempty"`      // the definer was an account of the customer who has the database

	Text                []byte `json:"text"`
	Mode                string `json:"sql_mode"`
	Zone                string `json:"time_zone"`
	ClientCharset       string `json:"character_set_client"`
	ConnectionCollation string `json:"collation_connection"`
	DatabaseCollation   string `json:"collation_database,omitempty"` // A view has none.
}

// ListPrograms returns the programs of the database name, or with "" those of all databases, in the order in which to
// create them. It fills in only what identifies them, and their definers.
func ListPrograms(ctx context.Context, s *database.Server, name string) ([]Program, error) {
	where := func(column string) string {
		if name == "" {
			return ""
		}
		return " WHERE " + column + " = " + database.QuoteText(name)
	}
	rows, err := s.QueryWithin(ctx, database.ExecLimit,
		"SELECT routine_schema, routine_type, routine_name, definer, '' FROM information_schema.routines"+
			where("routine_schema")+" ORDER BY 1, 2, 3",
		"SELECT trigger_schema, 'TRIGGER', trigger_name, definer, event_object_table FROM information_schema.triggers"+
			where("event_object_schema")+" ORDER BY 1, action_order, 3",
		"SELECT event_schema, 'EVENT', event_name, definer, '' FROM information_schema.events"+
			where("event_schema")+" ORDER BY 1, 3",
		"SELECT table_schema, 'VIEW', table_name, definer, '' FROM information_schema.views"+
			where("table_schema")+" ORDER BY 1, 3")
	var list []Program
	for _, row := range rows {
		f := database.Columns(row)
		if name == "" || f[0] == name { // The server ignores case in some of these comparisons.
			list = append(list, Program{Database: f[0], Kind: f[1], Name: f[2], Definer: f[3], Table: f[4]})
		}
	}
	return list, err
}

// ReadDefinitions completes programs that ListPrograms has returned.
func ReadDefinitions(ctx context.Context, s *database.Server, list []Program) error {
	shows := []string{"SET character_set_results = binary, sql_mode = '', sql_quote_show_create = 1"}
	for _, p := range list {
		show := "SHOW CREATE " + p.Kind + " " + database.QuoteName(p.Database) + "." + database.QuoteName(p.Name)
		if strings.HasPrefix(p.Kind, "PACKAGE") {
			show = "SET sql_mode = ORACLE; " + show + "; SET sql_mode = ''"
		}
		shows = append(shows, show)
	}
	rows, err := s.QueryWithin(ctx, database.ExecLimit, shows...)
	if err != nil {
		return err
	}
	if len(rows) != len(list) {
		return fault.Errorf("%s has shown %d of %d views and stored programs", s, len(rows), len(list))
	}
	for i, row := range rows {
		list[i].define(database.Columns(row))
	}
	return nil
}

// define fills in a program from its row of SHOW CREATE.
func (p *Program) define(row []string) {
	p.Zone = "SYSTEM"
	switch p.Kind {
	case database.ViewKind:
		p.Text, p.ClientCharset, p.ConnectionCollation = []byte(row[1]), row[2], row[3]
		return
	case "EVENT":
		p.Mode, p.Zone, row = row[1], row[2], row[3:]
	default:
		p.Mode, row = row[1], row[2:]
	}
	p.Text, p.ClientCharset, p.ConnectionCollation, p.DatabaseCollation = []byte(row[0]), row[1], row[2], row[3]
}

// Recreate returns the SQL that replaces the program in the database name, which has the given collation. The text is in
// hexadecimal, so that it can be nothing but one statement, with the definer that the server has recorded.
func (p *Program) Recreate(name, collation string) []byte {
	drop := database.Object{Kind: p.Kind, Name: p.Name}.Drop()
	prepare, restore := "DO 0", "DO 0"
	if p.DatabaseCollation != "" && p.DatabaseCollation != collation {
		prepare, restore = SetCollation+p.DatabaseCollation, SetCollation+collation
	}
	sql := fmt.Appendf(nil, "USE %s;\n%s;\n%s;\n", database.QuoteName(name), drop, prepare)
	sql = fmt.Appendf(sql, "SET time_zone = %s, sql_mode = '%s', character_set_client = '%s', collation_connection = '%s';\n",
		database.QuoteText(p.Zone), p.Mode, p.ClientCharset, p.ConnectionCollation)
	return fmt.Appendf(sql, "EXECUTE IMMEDIATE X'%x';\nSET NAMES utf8mb4, sql_mode = '';\n%s;\n", p.Text, restore)
}

package state

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite schema.sql")

// TestSchemaFile keeps schema.sql, from which new states are created, equal to the result of the migrations.
func TestSchemaFile(t *testing.T) {
	t.Parallel()
	s, err := Open(t.Context(), firstRelease(t, ""))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	// Tables, indexes and triggers keep their order, since SQLite goes by it when it chooses an index or cascades.
	statements, err := getAll(t.Context(), s, column[string], `
		SELECT part.sql FROM sqlite_schema part JOIN sqlite_schema owner ON owner.name = part.tbl_name
		WHERE part.sql NOT NULL AND part.name NOT LIKE 'sqlite_%' ORDER BY owner.rowid, part.type <> 'table', part.rowid`)
	if err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf("-- Schema %d, generated from migration/*.sql, where comments explain the tables. Do not edit; run:\n"+
		"--   go test ./lib/state -run SchemaFile -update\n", Schema)
	for _, statement := range statements {
		if strings.HasPrefix(statement, "CREATE TABLE") {
			want += "\n"
			statement = oneColumnPerLine(statement)
		}
		want += statement + ";\n"
	}
	want += "\n" + dumpRows(t, s)
	if *update {
		if err := os.WriteFile("schema.sql", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile("schema.sql"); string(got) != want {
		t.Errorf("schema.sql is out of date (%v); run: go test ./lib/state -run SchemaFile -update", err)
	}
}

// dumpRows returns an INSERT statement for each row of a state.
func dumpRows(t *testing.T, s *Store) (dump string) {
	t.Helper()
	queries, err := getAll(t.Context(), s, column[string], `
		SELECT format('SELECT ''INSERT INTO %s VALUES ('' || %s || '');'' FROM %s',
			owner.name, group_concat(format('quote("%w")', field.name), ' || '', '' || ' ORDER BY field.cid), owner.name)
		FROM sqlite_schema owner JOIN pragma_table_info(owner.name) field
		WHERE owner.type = 'table' AND owner.name NOT LIKE 'sqlite_%' GROUP BY owner.name`)
	if err != nil {
		t.Fatal(err)
	}
	for _, query := range queries {
		statements, err := getAll(t.Context(), s, column[string], query)
		if err != nil {
			t.Fatal(err)
		}
		for _, statement := range statements {
			dump += statement + "\n"
		}
	}
	return dump
}

// oneColumnPerLine reformats a CREATE TABLE statement. SQLite splices added columns into its text, which leaves
// them on one line and moves comments to the wrong column, so comments are dropped.
func oneColumnPerLine(statement string) string {
	statement = strings.Join(strings.Fields(regexp.MustCompile(`--.*`).ReplaceAllString(statement, "")), " ")
	begin, end := strings.Index(statement, "(")+1, strings.LastIndex(statement, ")")
	var columns []string
	depth, quoted, from := 0, false, begin
	for i := begin; i <= end; i++ {
		switch c := statement[i]; {
		case c == '\'':
			quoted = !quoted
		case quoted:
		case depth == 0 && (c == ',' || i == end):
			columns, from = append(columns, "    "+strings.TrimSpace(statement[from:i])), i+1
		case c == '(':
			depth++
		case c == ')':
			depth--
		}
	}
	return statement[:begin] + "\n" + strings.Join(columns, ",\n") + "\n" + statement[end:]
}

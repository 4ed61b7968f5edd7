package state

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite schema.sql")

// TestSchemaFile keeps schema.sql current. Nothing reads that file but people.
func TestSchemaFile(t *testing.T) {
	t.Parallel()
	s, err := Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	statements, err := getAll(t.Context(), s, func(text *string) []any { return []any{text} },
		`SELECT sql FROM sqlite_schema WHERE sql NOT NULL AND name NOT LIKE 'sqlite_%' ORDER BY tbl_name, type <> 'table', name`)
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
	if *update {
		if err := os.WriteFile("schema.sql", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile("schema.sql"); string(got) != want {
		t.Errorf("schema.sql is out of date (%v); run: go test ./lib/state -run SchemaFile -update", err)
	}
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

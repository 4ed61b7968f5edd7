package sqldump

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/database"
)

// This file finds out which tables mariadb-dump would not copy exactly; see copyrows.go.

// table is a table, view or sequence.
type table struct {
	name    string
	kind    string // its TABLE_TYPE
	engine  string
	columns []column
}

// column has the fields of information_schema.columns. Those that do not apply are "NULL".
type column struct {
	name       string
	dataType   string // such as enum
	fullType   string // such as enum('a','b')
	charset    string
	initial    string // the default, as SQL; MySQL omits its quotes
	generation string // the expression that computes it
}

// describeTables returns the tables of some databases, by database and sorted by name.
func describeTables(ctx context.Context, s *database.Server, names ...string) (map[string][]*table, error) {
	var queries []string
	for _, name := range names { // With one name in each query, the server opens only the tables of that database.
		schema := database.QuoteText(name)
		queries = append(queries,
			"SELECT "+schema+", table_name, table_type, engine FROM information_schema.tables WHERE table_schema = "+schema+" ORDER BY BINARY table_name",
			"SELECT "+schema+", table_name, column_name, data_type, column_type, character_set_name, column_default, generation_expression"+
				" FROM information_schema.columns WHERE table_schema = "+schema+" ORDER BY ordinal_position")
	}
	rows, err := s.QueryWithin(ctx, database.ExecLimit, queries...)
	tables, byName := map[string][]*table{}, map[[2]string]*table{}
	for _, row := range rows {
		f := database.Columns(row)
		key := [2]string{f[0], f[1]}
		if len(f) == 4 {
			byName[key] = &table{name: f[1], kind: f[2], engine: f[3]}
			tables[f[0]] = append(tables[f[0]], byName[key])
		} else if t := byName[key]; t != nil {
			t.columns = append(t.columns, column{name: f[2], dataType: f[3], fullType: f[4], charset: f[5], initial: f[6], generation: f[7]})
		}
	}
	return tables, err
}

// hasRows reports whether a dump has rows for the table. Some engines only show the rows of other tables or servers.
func (t *table) hasRows() bool {
	elsewhere := []string{"MRG_MYISAM", "MRG_ISAM", "CONNECT", "OQGRAPH", "SPIDER", "VP", "FEDERATED"}
	return t.kind != database.ViewKind && t.kind != "SEQUENCE" && !slices.Contains(elsewhere, strings.ToUpper(t.engine))
}

// needsLock reports whether a transaction would not show the table's rows as of one moment.
func (t *table) needsLock() bool { return t.hasRows() && t.engine != "InnoDB" && t.engine != "ROCKSDB" }

func (t *table) isVersioned() bool { return t.kind == "SYSTEM VERSIONED" }

// needsOwnRows reports whether mariadb-dump would change or lose something of the table.
func (t *table) needsOwnRows() bool {
	return t.hasRows() && (t.needsLock() || t.isVersioned() || slices.ContainsFunc(t.columns, column.isAltered))
}

// isAltered reports whether mariadb-dump may change the column's values or definition. It rounds FLOAT to six digits, and
// converts text to Unicode, from which few character sets get every byte back.
func (c column) isAltered() bool {
	return c.isRounded() || c.hasHiddenLabels() || c.hasHiddenDefault() || !c.survivesUnicode()
}

func (c column) isRounded() bool { return c.dataType == "float" && !strings.Contains(c.fullType, ",") }

func (c column) survivesUnicode() bool {
	return slices.Contains([]string{"NULL", "binary", "latin1", "utf8", "utf8mb3", "utf8mb4"}, c.charset)
}

func (c column) hasLabels() bool { return c.dataType == "enum" || c.dataType == "set" }

// hasHiddenLabels reports whether the labels of an ENUM or SET may have a character that the server shows as a question
// mark. It does that to all that take four bytes, such as emoji.
func (c column) hasHiddenLabels() bool { return c.hasLabels() && strings.Contains(c.fullType, "?") }

// hasHiddenDefault is hasHiddenLabels for the default. That of a TEXT column is an expression, which is shown as it is.
func (c column) hasHiddenDefault() bool {
	isText := c.hasLabels() || c.dataType == "char" || c.dataType == "varchar"
	return isText && strings.HasPrefix(c.initial, "'") && strings.Contains(c.initial, "?")
}

package sqldump

import (
	"bytes"

	"iwx/lib/sys/input"
)

// generatedColumns says which columns of a table are generated. mariadb-dump writes their values like any others.
// MariaDB ignores these values, but MySQL refuses them with error 3105.
type generatedColumns struct {
	table string // in backquotes
	at    []bool // by position
	some  bool
}

var (
	columnLine  = input.Pattern("(?m)^  " + backquoted + ` (?:(?:[^'\n]|'[^'\n]*')*?( GENERATED ALWAYS AS \())?`)
	insertStart = input.Pattern("^INSERT INTO (" + backquoted + `) (\((?:` + backquoted + `|, )*\) )?VALUES`)
)

// findGenerated reads a CREATE TABLE statement as the server writes it.
func findGenerated(create []byte) (g generatedColumns) {
	g.table = string(quotedName().Find(create))
	for _, m := range columnLine().FindAllSubmatch(create, -1) {
		g.at, g.some = append(g.at, m[1] != nil), g.some || m[1] != nil
	}
	return g
}

// withDefaults returns an INSERT statement of a dump with DEFAULT in place of the generated values.
func (g generatedColumns) withDefaults(insert []byte) []byte {
	m := insertStart().FindSubmatch(insert)
	if m == nil || string(m[1]) != g.table || m[2] != nil && len(quotedName().FindAll(m[2], -1)) != len(g.at) { // mysqldump leaves them out.
		return insert
	}
	start := len(m[0])
	out := bytes.Clone(insert[:start])
	column, quoted := 0, false
	for i := start; i < len(insert); i++ {
		switch c := insert[i]; {
		case quoted && c == '\\':
			i++
		case c == '\'':
			quoted = !quoted
		case quoted:
		case c == '(':
			out, start, column = append(out, insert[start:i+1]...), i+1, 0
		case c == ',' || c == ')':
			if column < len(g.at) && g.at[column] {
				out, start = append(out, "DEFAULT"...), i
			}
			out, start = append(out, insert[start:i+1]...), i+1
			if column++; c == ')' {
				column = len(g.at) // between two rows
			}
		}
	}
	return append(out, insert[start:]...)
}

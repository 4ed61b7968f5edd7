package sqldump

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
	"unicode/utf8"

	"iwx/lib/database"
	"iwx/lib/sys/fault"
)

// This file turns rows into INSERT statements that store the same values again.

// notation says how a value is written.
type notation int

const (
	asNumber notation = iota
	asText
	asBytes
)

// selection returns the expression that reads a column exactly, and how to write its result.
func (c column) selection() (string, notation) {
	name := database.QuoteName(c.name)
	numbers := []string{"tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "float", "double", "year"}
	dates := []string{"date", "time", "datetime", "timestamp", "inet4", "inet6", "uuid"}
	switch {
	case c.isRounded():
		return name + " + 0e0", asNumber // A DOUBLE holds every FLOAT, and is printed in full.
	case c.hasLabels():
		return "CAST(" + name + " AS UNSIGNED)", asNumber // The collation may not tell two labels apart.
	case slices.Contains(numbers, c.dataType):
		return name, asNumber
	case c.charset == "latin1":
		return "CONVERT(" + name + " USING utf8mb4)", asText
	case strings.HasPrefix(c.charset, "utf8"), c.dataType == "json", slices.Contains(dates, c.dataType):
		return name, asText
	}
	return name, asBytes
}

// statementSize is the size from which a further row begins a new statement.
const statementSize = 1 << 20

// writeInserts writes the given columns of those rows that a FROM clause selects.
func writeInserts(d *dialogue, to *bufio.Writer, t *table, columns []column, from string) error {
	var names, selected []string
	var notations []notation
	for _, c := range columns {
		expression, how := c.selection()
		if how != asNumber { // The client prints NULL like the text "NULL".
			selected = append(selected, database.QuoteName(c.name)+" IS NULL")
		}
		names = append(names, database.QuoteName(c.name))
		selected = append(selected, expression)
		notations = append(notations, how)
	}
	selected = append(selected, "1") // All columns of a table can be generated.
	start := "INSERT INTO " + database.QuoteName(t.name) + " (" + strings.Join(names, ", ") + ") VALUES\n"

	var values []byte
	size := 0
	err := d.query("SELECT SQL_NO_CACHE "+strings.Join(selected, ", ")+" FROM "+from, func(row []byte) error {
		if bytes.Count(row, []byte("\t")) != len(selected)-1 {
			return fault.Errorf("table %s: the database client has printed something other than a row: %.100q", t.name, row)
		}
		values = appendValues(values[:0], row, notations)
		separator := ",\n"
		if size == 0 {
			separator = start
		} else if size+len(values) > statementSize {
			separator, size = ";\n"+start, 0
		}
		size += len(values)
		_, _ = to.WriteString(separator) // A bufio.Writer keeps its error.
		_, err := to.Write(values)
		return err
	})
	if err == nil && size > 0 {
		_, err = to.WriteString(";\n")
	}
	return err
}

// appendValues appends a row that the client has printed, as SQL in parentheses.
func appendValues(to, row []byte, notations []notation) []byte {
	next := func() (field []byte) {
		field, row, _ = bytes.Cut(row, []byte("\t"))
		return field
	}
	to = append(to, '(')
	for i, how := range notations {
		if i > 0 {
			to = append(to, ',')
		}
		isNull := how != asNumber && string(next()) == "1"
		switch value := next(); {
		case isNull, how == asNumber:
			to = append(to, value...)
		case len(value) == 0, how == asText && utf8.Valid(value):
			to = appendText(to, value)
		default:
			to = hex.AppendEncode(append(to, "0x"...), unescape(value))
		}
	}
	return append(to, ')')
}

// appendText appends a value as a string. The client's escapes mean the same in SQL.
func appendText(to, value []byte) []byte {
	to = append(to, '\'')
	for _, c := range value {
		switch c {
		case '\'':
			to = append(to, `\'`...)
		case '\r':
			to = append(to, `\r`...)
		case '\x1a':
			to = append(to, `\Z`...)
		default:
			to = append(to, c)
		}
	}
	return append(to, '\'')
}

// unescape undoes the client's escapes, in place.
func unescape(value []byte) []byte {
	plain := value[:0]
	for i := 0; i < len(value); i++ {
		c := value[i]
		if c == '\\' && i+1 < len(value) {
			i++
			switch c = value[i]; c {
			case '0':
				c = 0
			case 'n':
				c = '\n'
			case 't':
				c = '\t'
			}
		}
		plain = append(plain, c)
	}
	return plain
}

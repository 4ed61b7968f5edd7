package sqldump

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/input"
)

// This file corrects what SHOW CREATE TABLE gets wrong: labels and defaults with four-byte characters, and the default
// of a FLOAT column.

var quotedLabel = input.Pattern(`'(?:[^'\\]|''|\\.)*'`)

// exactDefinition returns the CREATE TABLE statement of t with the labels and defaults that the table really has.
func exactDefinition(d *dialogue, t *table, create []byte) ([]byte, error) {
	for _, c := range t.columns {
		start := "\n  " + database.QuoteName(c.name) + " "
		before, after, found := bytes.Cut(create, []byte(start+c.fullType))
		if !found || !c.isAltered() {
			continue
		}
		fullType, err := exactType(d, t, c)
		if err != nil {
			return nil, err
		}
		options, rest, _ := bytes.Cut(after, []byte("\n"))
		shown := []byte(" DEFAULT " + c.initial)
		if d.mysql {
			shown = []byte(" DEFAULT '" + c.initial + "'")
		}
		if bytes.Contains(options, shown) {
			initial, err := exactDefault(d, t, c)
			if err != nil {
				return nil, err
			}
			if initial != "" {
				options = bytes.Replace(options, shown, []byte(" DEFAULT "+initial), 1)
			}
		}
		create = fmt.Appendf(nil, "%s%s%s%s\n%s", before, start, fullType, options, rest)
	}
	return create, nil
}

// exactType returns a column's type with its true labels.
func exactType(d *dialogue, t *table, c column) (string, error) {
	if !c.hasHiddenLabels() {
		return c.fullType, nil
	}
	labels := quotedLabel().FindAllString(c.fullType, -1)
	for i, label := range labels {
		if !strings.Contains(label, "?") {
			continue
		}
		number := uint64(i + 1)
		if c.dataType == "set" {
			number = 1 << i
		}
		digits, err := d.value(labelQuery(d, t, c, number))
		if err != nil {
			return "", err
		}
		labels[i] = "x'" + digits + "'"
	}
	return c.dataType + "(" + strings.Join(labels, ",") + ")", nil
}

// labelQuery returns the SQL that prints a label in hexadecimal, even if no row has it. That takes a variable of the
// column's type, or on MySQL a temporary table.
func labelQuery(d *dialogue, t *table, c column, number uint64) string {
	tableName, columnName := database.QuoteName(t.name), database.QuoteName(c.name)
	if d.mysql {
		return fmt.Sprintf("CREATE TEMPORARY TABLE `iwx.label` SELECT %s AS label FROM %s LIMIT 0; "+
			"INSERT INTO `iwx.label` (label) VALUES (%d); SELECT HEX(label) FROM `iwx.label`; DROP TEMPORARY TABLE `iwx.label`",
			columnName, tableName, number)
	}
	block := fmt.Sprintf("BEGIN NOT ATOMIC DECLARE label TYPE OF %s.%s DEFAULT %d; SELECT HEX(label); END",
		tableName, columnName, number)
	return "EXECUTE IMMEDIATE " + database.QuoteText(block)
}

// exactDefault returns a column's true default as SQL, or "" if the server shows no better one than in the definition.
func exactDefault(d *dialogue, t *table, c column) (string, error) {
	name := database.QuoteName(c.name)

	// DEFAULT() needs a row, which the join provides even if the table is empty.
	from := " FROM (SELECT 1 AS `iwx.one`) AS one LEFT JOIN (SELECT " + name + " FROM " + database.QuoteName(t.name) + " LIMIT 1) AS t ON FALSE"
	if c.hasHiddenDefault() {
		return d.value("SELECT CONCAT('x''', HEX(DEFAULT(t." + name + ")), '''')" + from)
	}
	if _, err := strconv.ParseFloat(c.initial, 64); err != nil || !c.isRounded() {
		return "", nil
	}
	selection := "SELECT DEFAULT(" + name + ") + 0e0"
	initial, err := d.value(selection + from)
	if initial == "NULL" { // For a column that is NOT NULL, MySQL needs a real row.
		return d.value(selection + " FROM " + database.QuoteName(t.name) + " LIMIT 1")
	}
	return initial, err
}

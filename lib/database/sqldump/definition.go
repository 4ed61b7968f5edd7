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
		initial, err := exactDefault(d, t, c)
		if err != nil {
			return nil, err
		}
		options, rest, _ := bytes.Cut(after, []byte("\n"))
		options = bytes.Replace(options, []byte(" DEFAULT "+c.initial), []byte(" DEFAULT "+initial), 1)
		create = fmt.Appendf(nil, "%s%s%s%s\n%s", before, start, fullType, options, rest)
	}
	return create, nil
}

// exactType returns a column's type with its true labels. A variable of that type can show even those that no row has.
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
		block := fmt.Sprintf("BEGIN NOT ATOMIC DECLARE label TYPE OF %s.%s DEFAULT %d; SELECT HEX(label); END",
			database.QuoteName(t.name), database.QuoteName(c.name), number)
		digits, err := d.value("EXECUTE IMMEDIATE " + database.QuoteText(block))
		if err != nil {
			return "", err
		}
		labels[i] = "x'" + digits + "'"
	}
	return c.dataType + "(" + strings.Join(labels, ",") + ")", nil
}

// exactDefault returns a column's true default, as SQL.
func exactDefault(d *dialogue, t *table, c column) (string, error) {
	name := database.QuoteName(c.name)

	// DEFAULT() needs a row, which the join provides even if the table is empty.
	from := " FROM (SELECT 1) AS one LEFT JOIN (SELECT " + name + " FROM " + database.QuoteName(t.name) + " LIMIT 1) AS t ON FALSE"
	if c.hasHiddenDefault() {
		return d.value("SELECT CONCAT('x''', HEX(DEFAULT(t." + name + ")), '''')" + from)
	}
	if _, err := strconv.ParseFloat(c.initial, 64); err == nil && c.isRounded() {
		return d.value("SELECT DEFAULT(t." + name + ") + 0e0" + from)
	}
	return c.initial, nil
}

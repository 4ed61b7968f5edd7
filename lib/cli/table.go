package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/olekukonko/tablewriter/pkg/twwidth"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Output is embedded by verbs that print a table or a record.
type Output struct {
	NoHeader bool     `short:"H" help:"Omit the header and separate columns with a tab, for scripts."`
	Columns  []string `short:"o" placeholder:"COLUMN,..." empty:"unset" complete:"column" help:"Print only these columns, in this order."`
	Exact    bool     `short:"p" help:"Print exact numbers and RFC 3339 times."`
	JSON     bool     `name:"json" help:"Print the output as JSON."`
}

// Human reports whether the output is for people. Only they get the verdict and other prose.
func (o Output) Human() bool { return !o.NoHeader && !o.JSON }

// Limit returns how many rows a list shows, 0 for all. A given limit wins. Without one, people get
// byDefault rows, and -H, -p and --json get all: a script would not notice missing rows.
func (o Output) Limit(given *int, byDefault int) int {
	switch {
	case given != nil:
		return *given
	case o.NoHeader || o.Exact || o.JSON:
		return 0
	}
	return byDefault
}

// LeftOut prints, as the last line, how many rows a list does not show, and the
// command that shows all. It prints nothing if n is 0.
func (o Output) LeftOut(c *Context, n int, command string) {
	if n > 0 && o.Human() {
		c.Notef("%d more: %s", n, command)
	}
}

// Column is one column of a table whose rows are T.
type Column[T any] struct {
	Name         string      // for -o, and the field's name in JSON: "last_seen"
	Head         string      // above the column; "" takes the name, in capitals
	Value        func(T) any // see the types of this package for what is shown how
	Detail       bool        // in a table only where -o asks; always in records and JSON
	Truncate     bool        // shortened where the terminal is too narrow
	Wrap         bool        // a text to show in full: wrapped, or on lines below its row, if the terminal is too narrow
	OmitIfNarrow bool        // left out if the terminal is too narrow
	OmitIfEmpty  bool        // left out of a person's table in which no row has it, unless -o asks
}

// Table describes how to print things of one kind: for people, for -H, for -o and in JSON.
//
// JSON is one object: "version", which is 1 and rises when a field that is not deprecated is removed or changes its
// meaning, and the rows under Plural or the record under Singular.
type Table[T any] struct {
	Singular, Plural string // "node", "nodes"
	Empty            string // the message for people when there is no row; "no PLURAL" without it
	Columns          []Column[T]
	Fields           map[string]any // further fields of the JSON object
}

// Check fails if Write would refuse the flags. A verb that changes something calls it first.
func (t Table[T]) Check(o Output) error {
	_, err := t.selectColumns(o, false)
	return err
}

// Write prints rows. Without rows it prints an empty list in JSON, nothing with
// -H, and otherwise a message on standard error.
func (t Table[T]) Write(c *Context, o Output, rows []T) error {
	return t.WriteEach(c, o, func(print func(T) error) error {
		for _, row := range rows {
			if err := print(row); err != nil {
				return err
			}
		}
		return nil
	})
}

// WriteEach is Write for many rows. It calls each, which calls print for every row, and returns
// the first error of print. Rows for scripts are printed at once. For people, the text of some
// thousand rows is kept in memory, to align them.
func (t Table[T]) WriteEach(c *Context, o Output, each func(print func(T) error) error) error {
	columns, err := t.selectColumns(o, false)
	if err != nil {
		return err
	}
	out := bufio.NewWriter(c.Stdout)
	switch {
	case o.JSON:
		fmt.Fprintf(out, `{"version":1,%q:[`, t.Plural) // Flush returns its error
		var b bytes.Buffer
		separator := "\n"
		err = each(func(row T) error {
			b.Reset()
			b.WriteString(separator)
			separator = ",\n"
			if err := writeObject(&b, columns, row); err != nil {
				return err
			}
			_, err := out.Write(b.Bytes())
			return err
		})
		out.WriteString("\n]")
		for _, name := range slices.Sorted(maps.Keys(t.Fields)) {
			value, failed := encodeJSON(t.Fields[name])
			err = cmp.Or(err, failed)
			fmt.Fprintf(out, ",%q:%s", name, value)
		}
		out.WriteString("}\n")
	case o.NoHeader:
		err = each(func(row T) error {
			_, err := out.WriteString(strings.Join(cells(c, o, columns, row), "\t") + "\n")
			return err
		})
	default:
		const most = 5000 // lines that are aligned at a time
		var lines []line
		var widths []int // of the columns before these lines; nil: nothing is printed
		err = each(func(row T) (err error) {
			if len(lines) == most {
				widths, err = writeTable(out, c, o, columns, lines, widths)
				lines = nil
			}
			l := line{cells: make([]string, len(columns)), levels: make([]human.Level, len(columns))}
			for i, col := range columns {
				v := col.Value(row)
				l.cells[i] = text(c, o, v)
				if mark, ok := v.(human.Mark); ok {
					l.levels[i] = mark.Level
				}
			}
			lines = append(lines, l)
			return err
		})
		if err == nil && len(lines) == 0 {
			c.Notef("%s", cmp.Or(t.Empty, "no "+t.Plural))
			return nil
		}
		if err == nil {
			if o.Columns == nil && widths == nil {
				columns = withoutEmpty(columns, lines)
			}
			_, err = writeTable(out, c, o, columns, lines, widths)
		}
	}
	if err != nil {
		return err
	}
	return out.Flush()
}

// line is a row of a person's table.
type line struct {
	cells  []string
	levels []human.Level
}

// selectColumns returns the columns that -o names, or else the default ones: all for JSON; otherwise all
// but the Detail columns. record includes those too, for showing a single item.
func (t Table[T]) selectColumns(o Output, record bool) ([]Column[T], error) {
	if len(o.Columns) == 0 {
		return slices.DeleteFunc(slices.Clone(t.Columns), func(col Column[T]) bool { return !o.JSON && !record && col.Detail }), nil
	}
	var chosen []Column[T]
	for _, name := range o.Columns {
		i := slices.IndexFunc(t.Columns, func(col Column[T]) bool { return col.Name == name })
		if i < 0 {
			names := lists.Join(t.Columns, ",", func(col Column[T]) string { return col.Name })
			return nil, fault.Hint(fault.New(fault.Usage, "unknown column %q", name), "columns: %s", names)
		}
		chosen = append(chosen, t.Columns[i])
	}
	return chosen, nil
}

// text returns a value as the escaped text of a cell. Without -H, it keeps only the first line of a Text
// or Block. An empty value becomes "-", so that columns stay apart: read(1) of the shell joins
// neighbouring tabs. The result is a copy, so it does not keep a long value in memory.
func text(c *Context, o Output, v any) string {
	text := humanText(v, c.Now())
	if o.Exact {
		text = exactText(v)
	}
	if _, block := blockOf(v); block && !o.NoHeader {
		text, _, _ = strings.Cut(text, "\n")
	}
	if text == "" {
		return "-"
	}
	return escape(text, o.NoHeader)
}

// cells returns the values of a row as text.
func cells[T any](c *Context, o Output, columns []Column[T], row T) []string {
	return lists.Map(columns, func(col Column[T]) string { return text(c, o, col.Value(row)) })
}

// writeObject writes a row as a JSON object, with the fields in the order of the columns.
func writeObject[T any](b *bytes.Buffer, columns []Column[T], row T) error {
	b.WriteByte('{')
	for i, col := range columns {
		value, err := encodeJSON(col.Value(row))
		if err != nil {
			return fmt.Errorf("column %s: %w", col.Name, err)
		}
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(`"` + col.Name + `":`) // A name needs no escapes.
		b.Write(value)
	}
	b.WriteByte('}')
	return nil
}

func (col Column[T]) head() string { return cmp.Or(col.Head, strings.ToUpper(col.label())) }

// label returns the name of the column in a record: its head in lower case.
func (col Column[T]) label() string {
	return strings.ToLower(cmp.Or(col.Head, strings.ReplaceAll(col.Name, "_", " ")))
}

// withoutEmpty returns the columns without the OmitIfEmpty ones that are empty in all rows. It removes their cells
// from rows too.
func withoutEmpty[T any](columns []Column[T], rows []line) []Column[T] {
	var keep []int
	for i, col := range columns {
		if !col.OmitIfEmpty || slices.ContainsFunc(rows, func(l line) bool { return l.cells[i] != "-" }) {
			keep = append(keep, i)
		}
	}
	for j, l := range rows {
		rows[j] = line{pick(l.cells, keep), pick(l.levels, keep)}
	}
	return pick(columns, keep)
}

// writeTable prints rows as an aligned table that fits the terminal, and returns the width of each column.
// A long table is printed in parts: previous is the result for the part before, or nil for the first part.
func writeTable[T any](out io.Writer, c *Context, o Output, columns []Column[T], rows []line, previous []int) ([]int, error) {
	heads := lists.Map(columns, Column[T].head)
	cells := lists.Map(rows, func(l line) []string { return l.cells })
	width := c.Width()
	if o.Columns != nil || o.Exact {
		width = 0 // the user chose the columns
	}
	widths := widest(heads, cells)
	for i := range previous {
		widths[i] = max(widths[i], previous[i])
	}
	layout := fitColumns(columns, widths, width)
	// Split each row into coloured table lines and the lines to print below it.
	var lines [][]string
	after := map[int][]string{} // the lines below a row, by the number of table lines before them
	labels := lists.Map(columns, Column[T].label)
	for j, row := range rows {
		first := len(lines)
		lines = append(lines, layout.rows(cells[j])...)
		for place, i := range layout.keep {
			lines[first][place] = c.paint(row.levels[i], lines[first][place])
		}
		after[len(lines)] = layout.linesBelow(labels, cells[j], width)
	}
	heads = pick(heads, layout.keep)
	// Continue the table without a header, unless longer cells have changed which columns fit. Pad the first
	// line, so that the columns are as wide as before.
	if previous != nil && slices.Equal(layout.keep, fitColumns(columns, previous, width).keep) {
		for place, i := range layout.keep {
			lines[0][place] += strings.Repeat(" ", max(0, layout.room[i]-utf8.RuneCountInString(ellipsize(cells[0][i], layout.room[i]))))
		}
		heads = nil
	}
	var b bytes.Buffer
	draw(&b, heads, lines, after)
	_, err := b.WriteTo(out)
	return widths, err
}

// widest returns the width of each column.
func widest(heads []string, rows [][]string) []int {
	widths := make([]int, len(heads))
	for _, row := range append([][]string{heads}, rows...) {
		for i, text := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(text))
		}
	}
	return widths
}

func pick[E any](list []E, which []int) []E {
	return lists.Map(which, func(i int) E { return list[i] })
}

// draw aligns the cells by their width on a terminal, and writes the lines to b without trailing spaces. heads is nil
// for no header. after[n] holds extra lines to insert, unaligned, after the first n lines of cells.
func draw(b *bytes.Buffer, heads []string, cells [][]string, after map[int][]string) {
	const gap = 2 // between columns
	widths := make([]int, len(heads))
	for i, head := range heads {
		widths[i] = displayWidth(head)
	}
	for _, line := range cells {
		for i, cell := range line {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], displayWidth(cell))
		}
	}
	write := func(line []string) {
		text := b.AvailableBuffer()
		for i, cell := range line {
			text = append(text, cell...)
			text = append(text, strings.Repeat(" ", widths[i]-displayWidth(cell)+gap)...)
		}
		b.Write(bytes.TrimRight(text, " "))
		b.WriteByte('\n')
	}
	if heads != nil {
		write(heads)
	}
	for n, line := range cells {
		write(line)
		for _, more := range after[n+1] {
			b.WriteString(more + "\n")
		}
	}
}

// displayWidth returns the number of columns that an escaped text takes on a terminal. Colours take none.
func displayWidth(text string) int {
	if isPlainLine(text) {
		return len(text)
	}
	return twwidth.Width(text)
}

// Show prints one item, for verbs such as show and status. People get the verdict lines, then "name value"
// for each column that has a value. -H prints one tab-separated row, and --json an object under the key
// Singular.
func (t Table[T]) Show(c *Context, o Output, row T, verdict ...human.Mark) error {
	columns, err := t.selectColumns(o, true)
	if err != nil {
		return err
	}
	var b bytes.Buffer
	switch {
	case o.JSON:
		fmt.Fprintf(&b, `{"version":1,%q:`, t.Singular)
		err = writeObject(&b, columns, row)
		b.WriteString("}\n")
	case o.NoHeader:
		b.WriteString(strings.Join(cells(c, o, columns, row), "\t") + "\n")
	default:
		for _, line := range verdict {
			b.WriteString(c.paint(line.Level, line.Text) + "\n")
		}
		// Lines of name and value, and the blocks of text below them.
		labels, width := lists.Map(columns, Column[T].label), 0
		for _, label := range labels {
			width = max(width, len(label))
		}
		var blocks strings.Builder
		for i, col := range columns {
			value := col.Value(row)
			if text, block := blockOf(value); block {
				if text != "" {
					blocks.WriteString(labels[i] + "\n")
				}
				for line := range strings.Lines(string(text)) {
					blocks.WriteString("    " + printable(strings.TrimRight(line, "\r\n")) + "\n")
				}
				continue
			}
			shown := text(c, o, value)
			if shown == "-" && o.Columns == nil {
				continue
			}
			if mark, ok := value.(human.Mark); ok {
				shown = c.paint(mark.Level, shown)
			}
			b.WriteString(labels[i] + strings.Repeat(" ", width-len(labels[i])+2) + shown + "\n")
		}
		b.WriteString(blocks.String())
	}
	if err == nil {
		_, err = c.Stdout.Write(b.Bytes())
	}
	return err
}

// Feed returns a function that prints one row at once, for verbs that follow a log. -H prints
// tab-separated lines, and --json one object per line. People get a table whose columns widen as longer
// cells arrive.
func (t Table[T]) Feed(c *Context, o Output) (func(T) error, error) {
	columns, err := t.selectColumns(o, false)
	if err != nil {
		return nil, err
	}
	if o.JSON || o.NoHeader {
		return func(row T) error { return t.Show(c, o, row) }, nil
	}
	heads := lists.Map(columns, Column[T].head)
	widths := make([]int, len(columns))
	first := true
	return func(row T) error {
		texts := cells(c, o, columns, row)
		for i, width := range widest(heads, [][]string{texts}) {
			widths[i] = max(widths[i], width)
		}
		width := c.Width()
		if o.Columns != nil || o.Exact {
			width = 0
		}
		f := fitColumns(columns, widths, width)
		lines := f.rows(texts)
		if first {
			lines = append([][]string{pick(heads, f.keep)}, lines...)
			first = false
		}
		var b strings.Builder
		for _, line := range lines {
			for place, i := range f.keep {
				line[place] += strings.Repeat(" ", max(0, f.room[i]-utf8.RuneCountInString(line[place])))
			}
			b.WriteString(strings.TrimRight(strings.Join(line, "  "), " ") + "\n")
		}
		for _, line := range f.linesBelow(lists.Map(columns, Column[T].label), texts, width) {
			b.WriteString(line + "\n")
		}
		_, err := io.WriteString(c.Stdout, b.String())
		return err
	}, nil
}

package state

import (
	"bytes"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"

	"modernc.org/sqlite"

	"iwx/lib/queue"
	"iwx/lib/sys/lists"
)

// replicatedTable is a table with columns that changes carry.
type replicatedTable struct {
	place   int // in contents
	name    string
	columns []int    // their positions in the table, those of the primary key first
	names   []string // of columns
	key     int      // number of columns of the primary key

	rest   []string // names of the other columns
	needed []string // those of them that a new row cannot do without
	blank  []any    // the values that they have then
}

// list returns the names of the columns as a list in SQL.
func (c *replicatedTable) list() string { return strings.Join(c.names, ", ") }

// where returns the condition that selects the row with a key.
func (c *replicatedTable) where() string { return strings.Join(c.names[:c.key], " = ? AND ") + " = ?" }

// rowID identifies a row among those of all tables.
func (c *replicatedTable) rowID(key []any) string {
	return string(queue.AppendValues([]byte{byte(c.place)}, key))
}

// pick returns the columns that are carried of a row with all columns.
func (c *replicatedTable) pick(row []any) []any {
	return lists.Map(c.columns, func(position int) any { return row[position] })
}

// loadCarried reads from the schema, once for a connection, the tables and columns whose changes the log
// carries, into capture.tables.
func (t *tx) loadCarried() error {
	if t.conn.capture.tables != nil {
		return nil
	}
	tables := map[string]*replicatedTable{}
	for place, content := range contents {
		if content.carried != "" {
			tables[content.table] = &replicatedTable{place: place, name: content.table}
		}
	}
	// The columns of the primary key come first, in its order.
	err := t.each(`SELECT t.name, c.cid, c.name, c.type, c."notnull" AND c.dflt_value IS NULL, c.pk FROM sqlite_schema t JOIN pragma_table_info(t.name) c
		WHERE t.type = 'table' ORDER BY t.name, c.pk = 0, c.pk, c.cid`, nil, func(r *sql.Rows) error {
		var name, column, kind string
		var position, key int
		var needed bool
		err := r.Scan(&name, &position, &column, &kind, &needed, &key)
		if table := tables[name]; table != nil {
			table.add(position, column, kind, needed, key > 0)
		}
		return err
	})
	if err != nil {
		return err
	}
	maps.DeleteFunc(tables, func(_ string, table *replicatedTable) bool { return len(table.columns) == 0 }) // of a later schema
	t.conn.capture.tables = tables
	return nil
}

// add adds a column to the description of the table. kind is its SQL type, needed means NOT NULL without a
// default, and key that it is part of the primary key. A needed column that the log does not carry gets an
// empty value for new rows.
func (c *replicatedTable) add(position int, column, kind string, needed, key bool) {
	if slices.Contains(strings.Fields(contents[c.place].carried), column) {
		c.columns, c.names = append(c.columns, position), append(c.names, column)
		if key {
			c.key++
		}
		return
	}
	c.rest = append(c.rest, column)
	if !needed {
		return
	}
	var blank any = []byte{}
	switch kind {
	case "INTEGER":
		blank = int64(0)
	case "TEXT":
		blank = ""
	}
	c.needed, c.blank = append(c.needed, column), append(c.blank, blank)
}

// capture notes the rows that a connection changes of the tables that changes carry.
//
// SQLite's pre-update hook reports every row, also those that triggers and foreign keys change,
// but not what a rollback to a savepoint undoes. Only the first report of a row counts
// therefore: it has the row as it was. As it is now is read at the end.
type capture struct {
	tables              map[string]*replicatedTable // nil until something is to be recorded
	reports             []report
	err                 error
	allowedWhileBlocked bool // set by tx.allowWhileBlocked: the transaction must succeed also while MayAppend fails

	appended, appendedSize int // records that the transaction has added to the log, and their size in pages
}

// report is a row that is about to change, with all columns.
type report struct {
	table         string
	before, after []any // nil: there is no such row
}

// begin begins a transaction: what was noted before is forgotten.
func (c *capture) begin() {
	c.reports, c.err, c.allowedWhileBlocked = nil, nil, false
	c.appended, c.appendedSize = 0, 0
}

// Operations that the hook reports (sqlite.org/c3ref/c_alter_table.html).
const (
	sqliteDelete = 9
	sqliteInsert = 18
)

// note is SQLite's pre-update hook. It saves the old and the new values of a row that is about to change, if
// the log carries changes of its table.
func (c *capture) note(d sqlite.SQLitePreUpdateData) {
	isCarried := func(c content) bool { return c.table == d.TableName && c.carried != "" }
	if d.DatabaseName != "main" || !slices.ContainsFunc(contents[:], isCarried) {
		return
	}
	r := report{table: d.TableName}
	read := func(scan func(...any) error) []any {
		row := make([]any, d.Count())
		if err := scan(row...); err != nil && c.err == nil {
			c.err = fmt.Errorf("change of table %s: %w", r.table, err)
		}
		return row
	}
	if d.Op != sqliteInsert {
		r.before = read(d.Old)
	}
	if d.Op != sqliteDelete {
		r.after = read(d.New)
	}
	c.reports = append(c.reports, r)
}

// touched is a row that may have changed.
type touched struct {
	table  *replicatedTable
	id     string // place of the table and key, encoded
	key    []any
	before []byte // the carried columns, encoded; nil: there was no such row
}

// touched returns each row that the hook has reported once, with its values before the first change, sorted
// by table and key.
func (c *capture) touched() []*touched {
	rows := map[string]*touched{}
	touch := func(table *replicatedTable, row []any, before []byte) {
		key := table.pick(row)[:table.key]
		id := table.rowID(key)
		if rows[id] == nil {
			rows[id] = &touched{table, id, key, before}
		}
	}
	for _, r := range c.reports {
		table := c.tables[r.table]
		if r.before != nil {
			touch(table, r.before, queue.AppendValues(nil, table.pick(r.before)))
		}
		if r.after != nil {
			touch(table, r.after, nil)
		}
	}
	return slices.SortedFunc(maps.Values(rows), func(a, b *touched) int { return strings.Compare(a.id, b.id) })
}

// partSize limits the values in one record of the log, in bytes, if they are of several rows.
const partSize = 256 << 10

// parts collects changed rows in parts that each fit into a record.
type parts struct {
	list []*queue.Change
	size int // of the last
}

// table returns the TableChange to which the caller adds the table's next row, of size bytes. It begins a new
// part if the last one would exceed partSize.
func (p *parts) table(table *replicatedTable, size int) *queue.TableChange {
	if p.size += size; p.list == nil || p.size > partSize {
		p.list, p.size = append(p.list, &queue.Change{Schema: Schema}), size
	}
	c := p.list[len(p.list)-1]
	if n := len(c.Tables); n == 0 || c.Tables[n-1].Name != table.name {
		c.Tables = append(c.Tables, queue.TableChange{Name: table.name, Columns: table.names, Key: table.key})
	}
	return &c.Tables[len(c.Tables)-1]
}

// changed returns the rows that the transaction has changed or deleted, in parts that each fit into a record.
// It reads each touched row again, and leaves it out if its carried columns have their former values.
func (t *tx) changed() ([]*queue.Change, error) {
	c := &t.conn.capture
	if c.err != nil {
		return nil, c.err
	}
	if err := t.loadCarried(); err != nil {
		return nil, err
	}
	var p parts
	for _, row := range c.touched() {
		var current []any
		table := row.table
		err := t.each(`SELECT `+table.list()+` FROM `+table.name+` WHERE `+table.where(), row.key, func(r *sql.Rows) (err error) {
			current, err = scanRow(r, len(table.names))
			return err
		})
		if err != nil {
			return nil, err
		}
		var encoded []byte
		if current != nil {
			encoded = queue.AppendValues(nil, current)
		}
		switch {
		case bytes.Equal(encoded, row.before):
		case current == nil:
			to := p.table(table, len(row.id))
			to.DeletedKeys = append(to.DeletedKeys, row.key)
		default:
			to := p.table(table, len(encoded))
			to.Rows = append(to.Rows, current)
		}
	}
	return p.list, nil
}

// eachPart passes the whole state, all rows that the log carries, to record. It does so in parts, since all
// rows together may need more memory than a daemon gets. last is true for the last part.
func (t *tx) eachPart(record func(part *queue.Change, last bool) error) error {
	if err := t.loadCarried(); err != nil {
		return err
	}
	var p parts
	for i := 0; i < len(contents); i++ {
		table := t.conn.capture.tables[contents[i].table]
		if table == nil {
			continue
		}
		// A table that repeats the texts of the one before is recorded together with it, the rows with the
		// same text side by side: so the text takes next to no space once the record is compressed.
		tables, by := []*replicatedTable{table}, "NULL"
		if i+1 < len(contents) && contents[i+1].repeats != "" {
			i++
			tables, by = append(tables, t.conn.capture.tables[contents[i].table]), contents[i].repeats
		}
		for _, table := range tables {
			p.table(table, 0).Whole = true
		}
		err := t.eachGrouped(tables, by, func(table *replicatedTable, row []any) error {
			to := p.table(table, len(queue.AppendValues(nil, row)))
			to.Rows = append(to.Rows, row)
			// All parts but the last one are full.
			for len(p.list) > 1 {
				if err := record(p.list[0], false); err != nil {
					return err
				}
				p.list = slices.Delete(p.list, 0, 1)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	for i, part := range p.list {
		if err := record(part, i == len(p.list)-1); err != nil {
			return err
		}
	}
	return nil
}

// eachGrouped calls do with the carried columns of each row of the tables. With several tables, it sorts the
// rows by the SQL expression by, so that rows with the same value follow each other.
func (t *tx) eachGrouped(tables []*replicatedTable, by string, do func(table *replicatedTable, row []any) error) error {
	width := 0
	for _, table := range tables {
		width = max(width, len(table.names))
	}
	// A row of the union has the sort key, the index of its table, and its columns, padded with NULL.
	queries := make([]string, len(tables))
	for i, table := range tables {
		queries[i] = fmt.Sprintf(`SELECT %s, %d, %s%s FROM %s`, by, i, table.list(), strings.Repeat(", NULL", width-len(table.names)), table.name)
	}
	query := strings.Join(queries, " UNION ALL ")
	if len(tables) > 1 {
		query += " ORDER BY 1"
	}
	return t.each(query, nil, func(r *sql.Rows) error {
		row, err := scanRow(r, 2+width)
		if err != nil {
			return err
		}
		table := tables[row[1].(int64)]
		return do(table, row[2:2+len(table.names)])
	})
}

// scanRow reads a row of n columns as they are stored.
func scanRow(r *sql.Rows, n int) ([]any, error) {
	row, into := make([]any, n), make([]any, n)
	for i := range row {
		into[i] = &row[i]
	}
	return row, r.Scan(into...)
}

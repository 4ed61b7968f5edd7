package state

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// replica applies the log to a state that is made anew from a backup.
type replica struct {
	*tx
	unseal Unseal
	schema uint64
	tables map[string]*replicatedTable
	rest   map[string][]any // columns that a change lacks, of the rows deleted by apply, by rowID

	keys   map[uint64][]byte // data keys, by generation
	parts  []*queue.Change   // of the transaction that has not ended
	state  bool              // they are of the whole state
	failed error             // what follow could not apply
}

func (t *tx) replica(unseal Unseal) (*replica, error) {
	r := &replica{tx: t, unseal: unseal, keys: map[uint64][]byte{}}
	err := t.row("PRAGMA user_version", nil, []any{&r.schema})
	if err == nil {
		err = t.loadCarried()
	}
	r.tables = t.conn.capture.tables
	return r, err
}

// follow takes the next record of the log. It collects the parts of a transaction, and applies them with the
// last one. After a change that it cannot apply, it skips all up to the next whole state; end returns that
// error if none comes. follow itself only returns errors of the database.
func (r *replica) follow(rec *queue.Record) error {
	if rec.Kind == queue.KindEpoch {
		r.dropUnended()
	}
	if !rec.IsChange() {
		return nil
	}
	if rec.Body == nil {
		r.fail(noText(rec.Seq))
		return nil
	}
	sealed, err := queue.DecodeSealed(rec.Body)
	if err == nil && r.failed != nil && !sealed.State {
		return nil
	}
	var part *queue.Change
	if err == nil {
		part, err = r.open(sealed)
	}
	if err != nil {
		r.fail(fmt.Errorf("change %d: %w", rec.Seq, err))
		return nil
	}
	// Only the last record of a transaction has the number of its records.
	if r.parts, r.state = append(r.parts, part), sealed.State; sealed.Records == 0 {
		return nil
	}
	parts := r.parts
	if r.parts = nil; sealed.State && len(parts) != sealed.Records {
		r.fail(fmt.Errorf("change %d: %d of the %d records of its transaction are missing", rec.Seq, sealed.Records-len(parts), sealed.Records))
		return nil
	}
	if sealed.State {
		r.failed = nil // what was missing before it does not matter
	}
	if err := r.check(parts); err != nil {
		r.fail(fmt.Errorf("change %d: %w", rec.Seq, err))
		return nil
	}
	return fault.Wrap(r.apply(parts), "change %d", rec.Seq)
}

// noText is the error for a change whose text nobody has.
type noText uint64

func (n noText) Error() string {
	return fmt.Sprintf("no reachable node has the contents of change %d", uint64(n))
}

// end returns why the state is not what it was at the last record.
func (r *replica) end() error {
	r.dropUnended()
	return r.failed
}

// dropUnended drops the parts of an incomplete transaction. That is an error, except for a whole state, which
// has nothing new.
func (r *replica) dropUnended() {
	if r.parts != nil && !r.state {
		r.fail(fault.New(fault.Failed, "the records end in the middle of a transaction"))
	}
	r.parts = nil
}

// fail keeps the first error.
func (r *replica) fail(err error) {
	if r.parts = nil; r.failed == nil {
		r.failed = err
	}
}

// open decrypts a change. If this state lacks its data key, open takes the key from the record, which has it
// at the start of a whole state, and stores it. Otherwise it fails.
func (r *replica) open(s *queue.SealedChange) (*queue.Change, error) {
	key := r.keys[s.Generation]
	if key == nil {
		err := r.row(`SELECT key FROM data_key WHERE generation = ?`, []any{s.Generation}, []any{&key})
		switch {
		case !errors.Is(err, sql.ErrNoRows):
		case s.Key == nil:
			err = fault.New(fault.Failed, "its data key (generation %d) is in neither the backup nor the received records", s.Generation)
		default:
			if key, err = r.unseal(s.Key); err != nil {
				r.failed = nil // report this error instead of the first: the administrator can solve it
			} else {
				err = r.exec(`INSERT INTO data_key (generation, key, sealed, whole) VALUES (?, ?, ?, 0)`, s.Generation, key, s.Key)
			}
		}
		if err != nil {
			return nil, err
		}
		r.keys[s.Generation] = key
	}
	return s.Open(key)
}

// oldestChange is the first schema whose changes can be applied to this one: the migrations
// since then only add tables, and columns that have a default. A migration that does more
// raises it to its own number.
const oldestChange = secondRelease

// check fails if the changes cannot be applied: they are of an unsupported schema, or name unknown tables,
// columns or primary keys.
func (r *replica) check(changes []*queue.Change) error {
	for _, c := range changes {
		if c.Schema > r.schema {
			return fault.Hint(fault.New(fault.Failed, "it was written by a newer iwx (schema %d; this version supports %d)", c.Schema, r.schema), "upgrade iwx on this server")
		}
		if c.Schema < oldestChange {
			return fault.Hint(fault.New(fault.Failed, "it was written by an older iwx (schema %d; this version supports %d and later)", c.Schema, oldestChange),
				"restore and recover with the nodes' version of iwx, then upgrade")
		}
		for _, t := range c.Tables {
			table := r.tables[t.Name]
			if table == nil {
				return fmt.Errorf("it refers to unknown table %.40q", t.Name)
			}
			isUnknown := func(column string) bool { return !slices.Contains(table.names, column) }
			if i := slices.IndexFunc(t.Columns, isUnknown); i >= 0 {
				return fmt.Errorf("it refers to unknown column %.40q of table %s", t.Columns[i], t.Name)
			}
			if !slices.Equal(t.Columns[:t.Key], table.names[:table.key]) {
				return fmt.Errorf("it uses a different key for table %s: %.80q", t.Name, t.Columns[:t.Key])
			}
		}
	}
	return nil
}

// apply applies the changes of one transaction of the lost manager. It deletes all changed rows before it
// inserts any, so that no old row violates a constraint.
func (r *replica) apply(changes []*queue.Change) error {
	// capture.reports lists the rows that this transaction has changed, as SQLite's pre-update hook reports
	// them; recordChange appends them to the log. The log has the changes below already, so their reports
	// are dropped at the end.
	noted := len(r.conn.capture.reports)
	r.rest = map[string][]any{}
	for _, step := range []func(*replicatedTable, *queue.TableChange) error{r.clear, r.insert} {
		for _, c := range changes {
			for i := range c.Tables {
				if err := step(r.tables[c.Tables[i].Name], &c.Tables[i]); err != nil {
					return err
				}
			}
		}
	}
	r.conn.capture.reports = r.conn.capture.reports[:noted]
	return nil
}

// clear deletes the rows that the change removes or replaces: all rows if it has the whole table.
func (r *replica) clear(table *replicatedTable, t *queue.TableChange) error {
	if t.Whole {
		return r.deleteRows(table, t, `true`, nil)
	}
	for _, key := range t.DeletedKeys {
		if err := r.deleteRows(table, t, table.where(), key); err != nil {
			return err
		}
	}
	for _, row := range t.Rows {
		if err := r.deleteRows(table, t, table.where(), row[:t.Key]); err != nil {
			return err
		}
	}
	return nil
}

// missingColumns returns the columns of the table that a change lacks: those that are not carried, and
// those that are newer than the change.
func (c *replicatedTable) missingColumns(t *queue.TableChange) []string {
	if len(t.Columns) == len(c.names) {
		return c.rest
	}
	newer := slices.DeleteFunc(slices.Clone(c.names), func(name string) bool { return slices.Contains(t.Columns, name) })
	return append(newer, c.rest...)
}

// deleteRows deletes rows, and saves for insert the values of those columns that the change lacks. The first table.key
// columns identify a row.
func (r *replica) deleteRows(table *replicatedTable, t *queue.TableChange, where string, args []any) error {
	if rest := table.missingColumns(t); len(rest) > 0 {
		columns := slices.Concat(table.names[:table.key], rest)
		err := r.each(`SELECT `+strings.Join(columns, ", ")+` FROM `+table.name+` WHERE `+where, args, func(rows *sql.Rows) error {
			row, err := scanRow(rows, len(columns))
			r.rest[table.rowID(row[:table.key])] = row[table.key:]
			return err
		})
		if err != nil {
			return err
		}
	}
	return r.exec(`DELETE FROM `+table.name+` WHERE `+where, args...)
}

// insert inserts rows. The columns that are not carried keep their values, or get empty ones.
func (r *replica) insert(table *replicatedTable, t *queue.TableChange) error {
	for _, row := range t.Rows {
		columns, values := slices.Concat(t.Columns, table.needed), slices.Concat(row, table.blank)
		if rest := r.rest[table.rowID(row[:t.Key])]; rest != nil {
			columns, values = slices.Concat(t.Columns, table.missingColumns(t)), slices.Concat(row, rest)
		}
		err := r.exec(`INSERT INTO `+table.name+` (`+strings.Join(columns, ", ")+`) VALUES (?`+strings.Repeat(", ?", len(columns)-1)+`)`, values...)
		if err != nil {
			return err
		}
	}
	return nil
}

package queue

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// Change holds the rows of the manager's state that one transaction has changed, as they are
// after it.
type Change struct {
	Schema uint64 // version of the schema that tables and columns are of
	Tables []TableChange

	By, Command string // who made it, with which command; "" from an earlier version, and in a whole state
}

// TableChange is the changed rows of one table.
type TableChange struct {
	Name        string
	Columns     []string // those of the primary key first
	Key         int      // number of columns of the primary key
	Whole       bool     // the table has no other rows than those of this transaction
	Rows        [][]any  // new and changed rows, a value for each column: nil, int64, string or []byte
	DeletedKeys [][]any  // keys of the rows that were deleted
}

func (c *Change) fields() []field {
	return []field{{1, &c.Schema}, {2, &c.Tables}, {3, &c.By}, {4, &c.Command}}
}

func (t *TableChange) fields() []field {
	return []field{{1, &t.Name}, {2, &t.Columns}, {3, &t.Key}, {6, &t.Whole}, {4, &t.Rows}, {5, &t.DeletedKeys}}
}

// Encode returns the body of a change.
func (c *Change) Encode() []byte { return encode(c.fields()) }

// DecodeChange reads what Change.Encode wrote.
func DecodeChange(body []byte) (*Change, error) {
	c := &Change{}
	if err := decode("a change", body, c.fields()); err != nil {
		return nil, fmt.Errorf("change: %w", err)
	}
	return c, nil
}

// decode reads a table, and checks that all its rows have as many values as columns.
func (t *TableChange) decode(data []byte) error {
	if err := decode("a changed table", data, t.fields()); err != nil {
		return err
	}
	if t.Name == "" || t.Key < 1 || t.Key > len(t.Columns) {
		return fmt.Errorf("%w: table %.40q with %d columns, %d of them in its key", errMalformed, t.Name, len(t.Columns), t.Key)
	}
	wrong := func(columns int) func([]any) bool { return func(row []any) bool { return len(row) != columns } }
	if slices.ContainsFunc(t.Rows, wrong(len(t.Columns))) || slices.ContainsFunc(t.DeletedKeys, wrong(t.Key)) {
		return fmt.Errorf("%w: a row in table %.40q has the wrong number of columns", errMalformed, t.Name)
	}
	return nil
}

// Types of a value in a row.
const (
	valueNull = iota
	valueInteger
	valueText
	valueBlob
)

// AppendValues appends the values of a row to buf. Rows are equal exactly if their bytes
// are. It panics on values of other types than nil, int64, string and []byte.
func AppendValues(buf []byte, row []any) []byte {
	for _, v := range row {
		switch v := v.(type) {
		case nil:
			buf = append(buf, valueNull)
		case int64:
			buf = binary.AppendVarint(append(buf, valueInteger), v)
		case string:
			buf = binary.AppendUvarint(append(buf, valueText), uint64(len(v)))
			buf = append(buf, v...)
		case []byte:
			buf = binary.AppendUvarint(append(buf, valueBlob), uint64(len(v)))
			buf = append(buf, v...)
		default:
			panic(fmt.Sprintf("a value of type %T", v))
		}
	}
	return buf
}

// readValues decodes the values of a row that AppendValues wrote: each is a type byte, then a varint for
// an integer, or a length and the bytes for a text or blob.
func readValues(data []byte) (row []any, err error) {
	for len(data) > 0 {
		kind, rest := data[0], data[1:]
		if kind == valueNull {
			row, data = append(row, nil), rest
			continue
		}
		if kind == valueInteger {
			n, size := binary.Varint(rest)
			if size <= 0 {
				return nil, fmt.Errorf("%w: number in a row", errMalformed)
			}
			row, data = append(row, n), rest[size:]
			continue
		}
		n, size := binary.Uvarint(rest)
		if kind > valueBlob || size <= 0 || n > uint64(len(rest)-size) {
			return nil, fmt.Errorf("%w: value in a row", errMalformed)
		}
		value := rest[size : size+int(n)]
		if kind == valueText {
			row = append(row, string(value))
		} else {
			row = append(row, append([]byte{}, value...))
		}
		data = rest[size+int(n):]
	}
	return row, nil
}

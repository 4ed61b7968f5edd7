package recovery

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// The dumps of versions up to 0.2.3387 have FLOAT values rounded to six digits. In a table without a key, a logged UPDATE
// or DELETE finds its row by comparing all values, so it misses a row that came from such a dump. This file rounds the
// values that such an event looks for,
// and never those that it writes (mariadb.com/kb/en/rows_event_v1v2-rows_compressed_event_v1).

// roundedTable is a table whose rows are identified by values that a dump has rounded.
type roundedTable struct {
	floats  []int // the positions of those columns, from 0
	columns []rowColumn
	exact   map[[sha256.Size]byte]int // counts the rows that the logs have written since
}

// findRoundedTables returns such tables of a database, by name.
func findRoundedTables(ctx context.Context, s *database.Server, name string) (map[string]*roundedTable, error) {
	rows, err := s.QueryWithin(ctx, database.ExecLimit, `SELECT table_name,
		GROUP_CONCAT(IF(data_type = 'float' AND numeric_scale IS NULL, ordinal_position - 1, NULL)) AS floats
		FROM information_schema.columns WHERE table_schema = `+database.QuoteText(name)+` GROUP BY BINARY table_name
		HAVING floats IS NOT NULL AND (NOT MAX(column_key = 'PRI') OR MAX(column_key = 'PRI' AND data_type = 'float'))`)
	tables := map[string]*roundedTable{}
	for _, f := range lists.Map(rows, database.Columns) {
		floats := lists.Map(strings.Split(f[1], ","), func(text string) int { n, _ := strconv.Atoi(text); return n })
		tables[f[0]] = &roundedTable{floats: floats, exact: map[[sha256.Size]byte]int{}}
	}
	return tables, err
}

var redefines = input.Pattern(`(?i)\b(ALTER|DROP|RENAME|REPLACE)\b[\w\s]*\bTABLES?\b`)

// roundFloats changes the events in file, which is the output of h.
func (h *history) roundFloats(file *os.File, tables map[string]*roundedTable) error {
	in, order := bufio.NewReader(io.NewSectionReader(file, 0, h.size)), binary.LittleEndian
	byID, checksum := map[string]*roundedTable{}, 0
	for at := int64(0); at < h.size && len(tables) > 0; {
		if slices.Contains(h.breaks, at) {
			_, _ = in.Discard(magicSize) // The next read fails too.
			at += magicSize
		}
		head, err := in.Peek(headerSize)
		if err != nil {
			return err
		}
		event := make([]byte, order.Uint32(head[9:]))
		if _, err := io.ReadFull(in, event); err != nil {
			return err
		}
		end := len(event) - checksum
		switch kind, body := event[4], event[headerSize:end]; {
		case len(body) < 8:
		case kind == formatEvent:
			checksum = 4 * int(event[len(event)-5]&1)
		case kind == queryEvent && redefines().Match(body): // The positions of the columns are no longer known.
			maps.DeleteFunc(tables, func(name string, _ *roundedTable) bool {
				return regexp.MustCompile("[\\s`\".,]" + regexp.QuoteMeta(name) + `(\W|$)`).Match(body)
			})
		case kind == tableMapEvent:
			name, rest := counted(body[8:])
			table, rest := counted(rest)
			if delete(byID, string(body[:6])); name == h.database && tables[table] != nil {
				byID[string(body[:6])], tables[table].columns = tables[table], rowColumns(rest)
			}
		case kind >= writeRowsEvent && kind <= deleteRowsEvent && byID[string(body[:6])].round(kind, body[8:]):
			if checksum > 0 {
				order.PutUint32(event[end:], crc32.ChecksumIEEE(event[:end]))
			}
			if _, err := file.WriteAt(event, at); err != nil {
				return err
			}
		}
		at += int64(len(event))
	}
	return nil
}

// round changes the rows of an event in place, and reports whether it has understood all of them. t may be nil.
func (t *roundedTable) round(kind byte, rest eventData) bool {
	if t == nil || t.columns == nil || rest.count() != len(t.columns) {
		return false
	}
	bitmap, order := (len(t.columns)+7)/8, binary.LittleEndian
	has := func(bits []byte, i int) bool { return i/8 < len(bits) && bits[i/8]>>(i%8)&1 == 1 }
	present := [][]byte{rest.take(bitmap)}
	if kind == updateRowsEvent {
		present = append(present, rest.take(bitmap))
	}
	for n := 0; len(rest) > 0; n++ {
		row := rest
		nulls := rest.take(bitmap)
		var floats [][]byte
		for i, c := range t.columns {
			if !has(present[n%len(present)], i) { // binlog_row_image is not FULL.
				return false
			} else if has(nulls, i) {
				continue
			}
			if value := rest.take(c.size + rest.number(c.prefix)); len(value) == 4 && slices.Contains(t.floats, i) {
				floats = append(floats, value)
			}
		}
		switch key := sha256.Sum256(row[:len(row)-len(rest)]); {
		case kind == writeRowsEvent || kind == updateRowsEvent && n%2 == 1:
			t.exact[key]++
		case t.exact[key] > 0:
			t.exact[key]--
		default:
			for _, value := range floats {
				dumped, _ := strconv.ParseFloat(fmt.Sprintf("%.6g", math.Float32frombits(order.Uint32(value))), 64)
				order.PutUint32(value, math.Float32bits(float32(dumped)))
			}
		}
	}
	return rest != nil
}

// rowColumn says how long a column's values are: they have a fixed size, or a prefix with their length. Both are in bytes.
type rowColumn struct{ size, prefix int }

// rowColumns reads the types in a table map event, and returns nil if it does not know one.
func rowColumns(rest eventData) (list []rowColumn) {
	fixed := map[byte]int{1: 1, 2: 2, 3: 4, 8: 8, 9: 3, 10: 3, 13: 1, 17: 4, 18: 5, 19: 3}
	decimal := func(digits int) int { return digits/9*4 + (digits%9+1)/2 }
	types := rest.take(rest.count())
	rest.count() // This is the size of the types' parameters, which follow.
	for _, kind := range types {
		c := rowColumn{size: fixed[kind]}
		switch kind {
		case 4, 5: // FLOAT, DOUBLE
			c.size = rest.number(1)
		case 15, 141: // VARCHAR
			c.prefix = 1 + min(1, rest.number(2)>>8)
		case 16: // BIT
			c.size = min(1, rest.number(1)) + rest.number(1)
		case 17, 18, 19: // TIMESTAMP, DATETIME, TIME
			c.size += (rest.number(1) + 1) / 2
		case 246: // DECIMAL
			digits, scale := rest.number(1), rest.number(1)
			c.size = decimal(digits-scale) + decimal(scale)
		case 140, 252, 255: // BLOB, GEOMETRY
			c.prefix = rest.number(1)
		case 254: // ENUM, SET, or CHAR, which clears bits of its type if it is longer than 255 bytes
			if actual, size := rest.number(1), rest.number(1); actual == 247 || actual == 248 {
				c.size = size
			} else {
				c.prefix = 1 + min(1, actual^254)
			}
		}
		if list = append(list, c); c == (rowColumn{}) {
			return nil
		}
	}
	return list
}

// eventData is the unread part of an event. It is nil after a read beyond its end.
type eventData []byte

func (d *eventData) take(n int) (taken []byte) {
	if n < 0 || n > len(*d) {
		*d = nil
	} else {
		taken, *d = (*d)[:n], (*d)[n:]
	}
	return taken
}

func (d *eventData) number(size int) (n int) {
	for i, b := range d.take(size) {
		n |= int(b) << (8 * i)
	}
	return n
}

// count reads a length-encoded number below 65,536.
func (d *eventData) count() int {
	if n := d.number(1); n != 252 {
		return n
	}
	return d.number(2)
}

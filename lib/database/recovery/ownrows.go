package recovery

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"
)

// This file takes the rows of other databases out of a transaction, such as those that a trigger has written.
// mariadb-binlog --database prints invalid SQL if it has to leave out the last rows of a statement.

// The first flag of a rows event says that it is the last one of its statement.
const (
	rowFlagsOffset = headerSize + 6
	endsStatement  = 1
)

// isRowsEvent reports whether an event writes, updates or deletes rows, in any version of the format.
func isRowsEvent(kind byte) bool {
	return kind >= writeRowsEvent && kind <= deleteRowsEvent || kind >= 30 && kind <= 32 || kind >= 166 && kind <= 171
}

// A rowFilter passes on the events of one database.
type rowFilter struct {
	database    string
	hasChecksum bool

	tables []string // the IDs of our tables in the current statement
	maps   []byte   // their table map events, until rows need them
	rows   []byte   // our latest rows event, which may turn out to be the last one of the statement
}

// copyOwnRows writes a transaction that has been checked to h.out, without the rows of other databases.
func (h *history) copyOwnRows(transaction io.Reader) (written int64, err error) {
	in := bufio.NewReader(transaction)
	filter := &rowFilter{database: h.database, hasChecksum: h.format[len(h.format)-5]&1 == 1}
	for {
		head, err := in.Peek(headerSize)
		if errors.Is(err, io.EOF) {
			return written, nil
		}
		if err != nil {
			return written, err
		}
		event := make([]byte, binary.LittleEndian.Uint32(head[9:]))
		if _, err := io.ReadFull(in, event); err != nil {
			return written, err
		}
		n, err := h.out.Write(filter.next(event))
		written += int64(n)
		if err != nil {
			return written, err
		}
	}
}

// next takes an event, and returns those that can be written now.
func (f *rowFilter) next(event []byte) (ready []byte) {
	kind := event[4]
	if kind != tableMapEvent && !isRowsEvent(kind) || len(event) < rowFlagsOffset+2 {
		return event
	}
	table := string(event[headerSize:rowFlagsOffset])
	if kind == tableMapEvent {
		if name, _ := counted(event[rowFlagsOffset+2:]); name == f.database {
			f.tables = append(f.tables, table)
			f.maps = append(f.maps, event...)
		}
		return nil
	}
	if slices.Contains(f.tables, table) {
		ready = append(f.rows, f.maps...)
		f.maps, f.rows = nil, event
	}
	if event[rowFlagsOffset]&endsStatement == 0 {
		return ready
	}
	if f.rows != nil {
		f.rows[rowFlagsOffset] |= endsStatement
		if end := len(f.rows) - crc32.Size; f.hasChecksum {
			binary.LittleEndian.PutUint32(f.rows[end:], crc32.ChecksumIEEE(f.rows[:end]))
		}
	}
	ready = append(ready, f.rows...)
	f.tables, f.maps, f.rows = nil, nil, nil
	return ready
}

package recovery

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"iwx/lib/database"
)

// makeEvent returns an event of server 1 with a checksum. end is the offset that it states.
func makeEvent(kind byte, flags uint16, end int, body []byte) []byte {
	order := binary.LittleEndian
	event := append(order.AppendUint32(nil, 1000), kind)
	for _, field := range []int{1, headerSize + len(body) + 4, end} {
		event = order.AppendUint32(event, uint32(field))
	}
	event = append(order.AppendUint16(event, flags), body...)
	return order.AppendUint32(event, crc32.ChecksumIEEE(event))
}

func TestReceived(t *testing.T) {
	t.Parallel()
	rotate := func(flags uint16, name string) []byte {
		return makeEvent(rotateEvent, flags, 0, append(make([]byte, 8), name...))
	}
	for _, hasOffsets := range []bool{true, false} { // MariaDB 11.4 leaves them out inside a transaction.
		offset := magicSize
		next := func(kind byte, body ...byte) []byte {
			offset += headerSize + len(body) + 4
			if !hasOffsets && (kind == tableMapEvent || kind == writeRowsEvent) {
				return makeEvent(kind, 0, 0, body)
			}
			return makeEvent(kind, 0, offset, body)
		}
		begin := func(number byte) []byte { return next(gtidEvent, append([]byte{number}, make([]byte, 18)...)...) }
		statement := func() []byte {
			next(annotateEvent, []byte("INSERT")...) // It is not sent.
			return slices.Concat(next(tableMapEvent, 1), next(writeRowsEvent, 2))
		}
		head := slices.Concat(rotate(artificialFlag, "binlog.000001"), next(formatEvent, 1), next(gtidListEvent, 0, 0, 0, 0))
		first := slices.Concat(begin(1), statement(), next(xidEvent))
		sizes := map[string]int{"0-1-1": offset}
		second := [][]byte{slices.Concat(begin(2), statement()), statement(), slices.Concat(statement(), next(xidEvent))}
		sizes["0-1-2"] = offset
		start := slices.Concat(head, first, second[0])

		for _, c := range []struct {
			name   string
			relays [][]byte // nil for one that was not kept
			want   string
		}{
			{"a transaction spans relay logs", [][]byte{start, second[1], second[2]}, "0-1-2"},
			{"its end is missing", [][]byte{start, second[1]}, "0-1-1"},
			{"its middle is missing", [][]byte{start, nil, second[2]}, "0-1-1"},
			{"it is sent again", [][]byte{start, nil, slices.Concat(head, slices.Concat(second...))}, "0-1-2"},
			{"the replica reconnects inside it", [][]byte{start, slices.Concat(head, second[1], second[2])}, "0-1-2"},
		} {
			dir := t.TempDir()
			for i, events := range c.relays {
				if events == nil {
					continue
				}
				content := slices.Concat([]byte("\xfebin"), events, rotate(relayFlag, fmt.Sprint("relay.", i+1)))
				if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(keptRelayPrefix, i, ".relay.", i)), content, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			logs, err := (&Logs{vars: database.Variables{"datadir": dir}}).Received(t.Context(), dir, nil)
			if err != nil || len(logs) != 1 || logs[0].End != c.want || logs[0].Size != int64(sizes[c.want]) {
				t.Errorf("%s, offsets %t: got %+v, %v; want %s in %d bytes", c.name, hasOffsets, logs, err, c.want, sizes[c.want])
			}
		}
	}
}

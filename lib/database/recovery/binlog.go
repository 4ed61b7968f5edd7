package recovery

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/input"
)

// Covers reports whether a list of GTIDs has reached a position in every replication domain.
func Covers(list, position string) bool {
	have := gtidPattern().FindAllStringSubmatch(list, -1)
	return !slices.ContainsFunc(gtidPattern().FindAllStringSubmatch(position, -1), func(want []string) bool {
		return !slices.ContainsFunc(have, func(gtid []string) bool { // the longer number is the larger one
			return gtid[1] == want[1] && cmp.Or(len(gtid[2])-len(want[2]), strings.Compare(gtid[2], want[2])) >= 0
		})
	})
}

var gtidPattern = input.Pattern(`(\d+)-\d+-(\d+)`)

// RanSince reports whether MariaDB has run without a restart since it wrote to the log with that name. logs are the
// paths of all logs, oldest first.
func RanSince(logs []string, name string) bool {
	// In a log's first event, two versions are followed by a time, which is zero unless the server has just started.
	const startTimeOffset = magicSize + headerSize + 2 + 50
	for _, log := range slices.Backward(logs) {
		if filepath.Base(log) == name {
			return true
		}
		var started [4]byte
		file, _ := os.Open(log)
		_, err := file.ReadAt(started[:], startTimeOffset)
		if file.Close(); err != nil || started != [4]byte{} {
			break
		}
	}
	return false
}

var ErrEncrypted = errors.New("the log is encrypted")

// ReadGTIDs calls found for each transaction in a log, and returns where its last whole event ends. SHOW RELAYLOG EVENTS
// would refuse a log that a crash has cut short. It calls listed with the position at which the log begins.
func ReadGTIDs(path string, found func(gtid string, offset, unixTime int64), listed func([]string)) (end int64, err error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	in, order := bufio.NewReader(file), binary.LittleEndian
	for size := magicSize; err == nil; {
		if _, err = in.Discard(size); err != nil {
			break
		}
		end += int64(size)
		var event []byte
		if event, err = in.Peek(headerSize); err != nil || order.Uint32(event[9:]) < headerSize {
			break
		}
		switch size = int(order.Uint32(event[9:])); event[4] {
		case encryptionEvent:
			return 0, ErrEncrypted
		case gtidEvent: // The sequence number and the domain follow the header.
			if event, err = in.Peek(headerSize + 12); err == nil {
				gtid := fmt.Sprintf("%d-%d-%d", order.Uint32(event[headerSize+8:]), order.Uint32(event[5:]), order.Uint64(event[headerSize:]))
				found(gtid, end, int64(order.Uint32(event)))
			}
		case gtidListEvent: // A count follows the header, and then the domain, server and sequence number of each.
			if event, err := in.Peek(max(size, headerSize+4)); err == nil {
				var list []string
				for rest := event[headerSize+4:]; len(rest) >= 16; rest = rest[16:] {
					list = append(list, fmt.Sprintf("%d-%d-%d", order.Uint32(rest), order.Uint32(rest[4:]), order.Uint64(rest[8:])))
				}
				listed(list)
			}
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return end, err
}

package recovery

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"regexp"
	"slices"
	"time"

	"iwx/lib/database/sqldump"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// This file selects one database's transactions from the binary logs, and checks that none is missing. It reads just
// enough of the format for that (mariadb.com/kb/en/2-binlog-event-header); mariadb-binlog(1) interprets them. Selecting
// from that program's output would trust text that customers write.

// Sizes in a binary log, in bytes.
const (
	magicSize  = 4
	headerSize = 19 // of an event: time, type, server, size, end, flags
)

// Types of events.
const (
	queryEvent      = 2
	formatEvent     = 15
	xidEvent        = 16
	tableMapEvent   = 19
	writeRowsEvent  = 23
	updateRowsEvent = 24
	deleteRowsEvent = 25
	incidentEvent   = 26
	xaPrepareEvent  = 38
	gtidEvent       = 162
	gtidListEvent   = 163
	encryptionEvent = 164
	compressedQuery = 165
)

// A history copies the transactions of a database, from a dump's position up to a time, into a binary log of its own.
type history struct {
	database string
	from     sqldump.Position
	until    time.Time
	loose    []string // tables without transactions, which a dump does not show at its position
	out      io.Writer
	size     int64   // of what was written to it
	breaks   []int64 // where a further log begins in it
	format   []byte  // the event with which logs begin

	sequence map[uint32]uint64 // the last number in each replication domain
	count    int               // of the transactions copied
}

// logged is what is known about the transaction that is being read.
type logged struct {
	start, end int64 // in the log; end is 0 until it is complete
	at         time.Time
	ours       bool
	tables     []string // the IDs of our tables that its current statement may change
	changes    bool     // it has rows of those tables, or a statement in our database
	unselects  bool     // it creates, alters or drops the database, see finish
	obstacle   string   // why it cannot be replayed, if it is ours
}

// ErrChangedInDump is in the error of Server.Replay if the dump has no exact position. An earlier one may do.
var ErrChangedInDump = errors.New("changed during the dump")

var errReached = errors.New("the time is reached")

// gapError returns the error for logs that lack something before h.until.
func (h *history) gapError(format string, args ...any) error {
	return fault.Hint(fault.New(fault.Failed, "the binary logs do not cover the time from %s to %s: %s", timeText(h.from.At), timeText(h.until), fmt.Sprintf(format, args...)),
		"choose another time, or restore a dump alone, with --at instead of --until")
}

func timeText(t time.Time) string { return t.Local().Format(time.DateTime) }

// read reads the logs, which are the result of Route.
func (h *history) read(ctx context.Context, logs []BinaryLog) error {
	for i, log := range logs {
		offset := int64(0)
		if i == 0 {
			offset = h.from.Offset
		}
		if err := h.readLog(ctx, log, offset); errors.Is(err, errReached) {
			break
		} else if err != nil {
			return err
		}
	}
	return nil
}

// readLog reads one log up to its End, and copies from the offset on.
func (h *history) readLog(ctx context.Context, log BinaryLog, offset int64) error {
	path, end := log.Path(), parseGTIDs(log.End)
	file, err := os.Open(path)
	if err != nil {
		return h.gapError("%s", fault.Message(err))
	}
	defer file.Close()
	in, order := bufio.NewReaderSize(file, 1<<20), binary.LittleEndian
	damaged := func(at int64) error { return h.gapError("%s is damaged at offset %d", path, at) }
	var event bytes.Buffer
	var t logged
	checksum, at := 0, int64(magicSize)
	_, _ = in.Discard(magicSize) // The next read fails too.
	for ; ctx.Err() == nil; at += int64(event.Len()) {
		// A log may end in the middle of a transaction, which then was not committed. The next log shows whether it was.
		head, _ := in.Peek(headerSize)
		if len(head) < headerSize {
			break
		}
		size, kind, when := int64(order.Uint32(head[9:])), head[4], time.Unix(int64(order.Uint32(head)), 0)
		if size < headerSize+int64(checksum) || order.Uint32(head[13:]) != uint32(at+size) && order.Uint32(head[13:]) != 0 {
			return damaged(at)
		}
		event.Reset()
		if _, err := io.CopyN(&event, in, size); errors.Is(err, io.EOF) {
			if log.Open && when.Before(h.until) { // No crash has cut this log short, so the size is wrong.
				return damaged(at)
			}
			break
		} else if err != nil {
			return err
		}
		data := event.Bytes()
		if kind == formatEvent { // It says whether the others have checksums.
			checksum = 4 * int(data[len(data)-5]&1)
			h.format = bytes.Clone(data)
			if err := h.beginLog(); err != nil {
				return err
			}
			continue
		}
		if data = data[:len(data)-checksum]; checksum > 0 && crc32.ChecksumIEEE(data) != order.Uint32(event.Bytes()[len(data):]) {
			return damaged(at)
		}
		if kind == gtidEvent && !log.Open && isBeyond(data[headerSize:], end) {
			if at < offset {
				return errLostDump(h.from)
			}
			break
		}
		if kind == gtidEvent || kind == gtidListEvent {
			if err := h.finish(file, t, offset); err != nil {
				return err
			}
			t = logged{start: at, at: when}
		}
		if err := h.inspect(&t, kind, data[headerSize:], at+size, at >= offset); err != nil {
			return err
		}
		const suppressUse = 8 // a flag of the event
		if kind == queryEvent && t.tables == nil && data[17]&suppressUse != 0 {
			t.unselects = true
		}
		if kind == gtidListEvent && offset == 0 && !when.Before(h.until) { // This log was begun later.
			return errReached
		}
	}
	if at < offset && ctx.Err() == nil {
		return damaged(at)
	}
	if err := errors.Join(ctx.Err(), h.finish(file, t, offset)); err != nil {
		return err
	}
	for domain, last := range end {
		if h.sequence[domain] != last.number {
			return h.gapError("%s lacks its last transactions", path)
		}
	}
	return nil
}

// isBeyond reports whether the body of a GTID event begins a transaction that comes after a position.
func isBeyond(body []byte, position gtids) bool {
	return len(body) >= 12 && binary.LittleEndian.Uint64(body) > position[binary.LittleEndian.Uint32(body[8:])].number
}

// beginLog begins a further log in the output.
func (h *history) beginLog() error {
	n, err := h.out.Write(append([]byte("\xfebin"), h.format...))
	h.breaks, h.size = append(h.breaks, h.size), h.size+int64(n)
	return err
}

// inspect notes what an event means for its transaction. end is its end in the log, and wanted says whether it follows
// the dump.
func (h *history) inspect(t *logged, kind byte, body []byte, end int64, wanted bool) error {
	order := binary.LittleEndian
	body = append(body, make([]byte, 16)...) // A short event then reads as zeros.
	if kind == xidEvent || kind == queryEvent || kind == xaPrepareEvent {
		t.end = end
	} else if kind == tableMapEvent {
		t.end = 0
	}
	if isRowsEvent(kind) && slices.Contains(t.tables, string(body[:6])) {
		t.changes = true
	}
	switch kind {
	case gtidEvent:
		number, domain := order.Uint64(body), order.Uint32(body[8:])
		if last, known := h.sequence[domain]; wanted && known && number != last+1 {
			return h.gapError("transactions are missing before %s", timeText(t.at))
		}
		h.sequence[domain] = number
	case gtidListEvent:
		before := map[uint32]uint64{}
		for list, n := body[4:], order.Uint32(body)&(1<<28-1); n > 0 && len(list) >= 32; list, n = list[16:], n-1 {
			before[order.Uint32(list)] = order.Uint64(list[8:]) // The last entry of a domain is its latest.
		}
		for domain, last := range h.sequence {
			if before[domain] != last {
				return h.gapError("transactions are missing before %s, as after a crash", timeText(t.at))
			}
		}
		h.sequence = before
	case tableMapEvent:
		name, rest := counted(body[8:])
		if table, _ := counted(rest); name == h.database {
			if t.ours, t.tables = true, append(t.tables, string(body[:6])); wanted && slices.Contains(h.loose, table) && !t.at.After(h.from.At) {
				return fault.Hint(fault.New(fault.Failed, "table %s was %w of %s, and was not locked for it", table, ErrChangedInDump, timeText(h.from.At)),
					"restore a dump alone, with --at instead of --until")
			}
		}
	case queryEvent:
		rest := body[min(13+int(order.Uint16(body[11:])), len(body)):]
		size := min(int(body[8]), len(rest))
		t.at = t.at.Add(time.Duration(order.Uint32(body[4:])) * time.Second) // It took effect at its end.
		h.inspectQuery(t, string(rest[:size]), bytes.Trim(rest[size:], "\x00"))
	case xaPrepareEvent:
		t.obstacle = "it is an XA transaction"
	case incidentEvent, encryptionEvent, compressedQuery:
		return h.gapError("they are encrypted or compressed, or the server could not write a transaction to them")
	}
	return nil
}

// counted splits a name with its length before it, and a zero after it, from the start of data.
func counted(data []byte) (name string, rest []byte) {
	if len(data) == 0 || len(data) < int(data[0])+2 {
		return "", nil
	}
	return string(data[1 : 1+int(data[0])]), data[2+int(data[0]):]
}

var (
	// noData matches the logged statements that change nothing in a database.
	noData = input.Pattern(`(?i)^\s*(/\*[^!*][^*]*\*/\s*)*(BEGIN|COMMIT|ROLLBACK|SAVEPOINT|XA|FLUSH|ANALYZE|GRANT|REVOKE|SET (PASSWORD|DEFAULT)|(CREATE|ALTER|DROP|RENAME) (OR REPLACE )?(USER|ROLE))\b`)
)

// beforeObject matches what precedes the name of a table or program that a statement changes.
const beforeObject = `\b(?:TABLES?|TRUNCATE|EXISTS|SEQUENCE|VIEW|TRIGGER|PROCEDURE|FUNCTION|EVENT)\b`

// inspectQuery notes whether a statement, which ran in the database current, changes ours.
func (h *history) inspectQuery(t *logged, current string, text []byte) {
	if current != h.database && !bytes.Contains(text, []byte(h.database)) || noData().Match(text) {
		return
	}
	if current == h.database {
		t.ours, t.changes = true, true
		return
	}
	before, name := beforeObject, regexp.QuoteMeta(h.database)
	if bytes.Contains(sqldump.Head(text), []byte(" DEFINER=")) { // Only a program's own name counts: its body does not run now.
		text = sqldump.Head(text)
	} else {
		before += `|\b(?:TO|ON|RENAME|AS)\b|,`
	}
	sqldump.ReplaceCode(text, regexp.MustCompile(`((?i:`+before+`)\s*(?:`+name+"|`"+name+"`"+`)\s*\.)`+sqldump.OrText), func([]string) string {
		t.ours, t.obstacle = true, "it names the database from outside, and may span several"
		return ""
	})
}

// finish copies a transaction of a log if it is wanted. It returns errReached at the first one that is too late.
func (h *history) finish(log *os.File, t logged, offset int64) error {
	switch {
	case !t.ours || t.end == 0 || t.start < offset:
		return nil
	case !t.at.Before(h.until):
		return errReached
	case t.obstacle != "" || !t.changes: // The logs do not have the rows that a foreign key changes.
		return cannotReplay(t.at, cmp.Or(t.obstacle, "it reaches the database from another one, through a foreign key"))
	}
	h.count++
	n, err := h.copyOwnRows(io.NewSectionReader(log, t.start, t.end-t.start))
	// mariadb-binlog prints no USE for such a statement, so the next ones need a new session.
	if h.size += n; err == nil && t.unselects {
		return h.beginLog()
	}
	return err
}

// cannotReplay returns the error for a statement, with the last time that works.
func cannotReplay(at time.Time, cause string) error {
	return fault.Hint(fault.New(fault.Failed, "the statement of %s cannot be replayed: %s", timeText(at), cause),
		"stop before it: --until '%s'\nor restore a later dump alone, with --at instead of --until", timeText(at))
}

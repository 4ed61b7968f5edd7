package recovery

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"strings"
	"time"

	"iwx/lib/database/sqldump"
	"iwx/lib/sys/input"
)

// Relay logs contain the events of the primary's binary logs unchanged, each with its offset there. This file puts them
// back together. A copy ends before the first event that is missing, so it is always the beginning of its original. Only
// the annotations, which quote the statement behind changed rows, are blank: the primary does not send them.

const (
	rotateEvent     = 4
	annotateEvent   = 160
	checkpointEvent = 161

	artificialFlag = 0x20 // the event is in no binary log
	relayFlag      = 0x40 // the replica has written the event about its relay log
)

// Received rebuilds in dir the logs of earlier managers that this server received as a replica. It leaves out those that
// are among known.
func (l *Logs) Received(ctx context.Context, dir string, known []BinaryLog) ([]BinaryLog, error) {
	paths, err := keptRelayLogs(l.vars)
	if err != nil {
		return nil, err
	}
	a := &assembler{dir: dir, known: known}
	for _, path := range paths {
		if err := a.readRelayLog(ctx, path); err != nil {
			return nil, errors.Join(err, a.current.close())
		}
	}
	return a.finish()
}

// An assembler distributes the events of relay logs to copies of the primary's logs.
type assembler struct {
	dir     string
	known   []BinaryLog
	copies  []*logCopy
	current *logCopy // nil if the events are not wanted
	name    string   // of the log that the primary has announced last
	next    string   // the name of the relay log that follows the last one, if that has said so
}

// A logCopy is a log that is being rebuilt. Its BinaryLog describes it up to the last complete transaction.
type logCopy struct {
	BinaryLog
	file       *os.File
	out        *bufio.Writer
	written    int64
	cursor     int64 // the offset in the original after the last event that was read; negative if some were missed
	checksum   int   // the size of that of each event
	position   gtids // nil before the list at the beginning of the log
	inProgress bool  // the last transaction is not complete
	standalone bool  // that transaction is a single statement, without a COMMIT
}

// readRelayLog reads a relay log up to its end, or to where a crash has damaged it.
func (a *assembler) readRelayLog(ctx context.Context, path string) error {
	file, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()
	if a.current != nil && !strings.HasSuffix(path, "."+a.next) {
		a.current.cursor = math.MinInt64
	}
	a.next = ""
	in := bufio.NewReaderSize(file, 1<<20)
	_, _ = in.Discard(magicSize) // The next read fails too.
	var event bytes.Buffer
	for ctx.Err() == nil {
		head, _ := in.Peek(headerSize)
		if len(head) < headerSize || binary.LittleEndian.Uint32(head[9:]) < headerSize {
			return nil
		}
		event.Reset()
		_, err := io.CopyN(&event, in, int64(binary.LittleEndian.Uint32(head[9:])))
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = a.add(event.Bytes())
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

func hasValidChecksum(event []byte) bool {
	end := len(event) - 4
	return end >= headerSize && crc32.ChecksumIEEE(event[:end]) == binary.LittleEndian.Uint32(event[end:])
}

// rotatesTo returns the name of the log that a rotate event announces.
func rotatesTo(event []byte) string {
	if hasValidChecksum(event) {
		event = event[:len(event)-4]
	}
	return string(event[min(headerSize+8, len(event)):])
}

var logName = input.Pattern(`^[\w.-]+\.\d+$`)

// add handles the next event of the relay logs.
func (a *assembler) add(event []byte) error {
	order := binary.LittleEndian
	kind, server, flags := event[4], order.Uint32(event[5:]), order.Uint16(event[17:])
	if flags&relayFlag != 0 {
		if kind == rotateEvent {
			a.next = rotatesTo(event)
		}
		return nil
	}
	if kind == formatEvent {
		return a.begin(event)
	}
	if kind == rotateEvent {
		a.name = rotatesTo(event)
	}
	if a.current == nil || flags&artificialFlag != 0 || server != a.current.Origin.ServerID {
		return nil
	}
	return a.current.add(event)
}

// begin turns to the log with this format event. The primary sends that again whenever the replica connects.
func (a *assembler) begin(format []byte) error {
	if err := a.current.close(); err != nil {
		return err
	}
	a.current = nil
	order := binary.LittleEndian
	log := BinaryLog{Name: a.name, Origin: sqldump.LogOrigin{Created: order.Uint32(format), ServerID: order.Uint32(format[5:])}, Dir: a.dir}
	if !logName().MatchString(log.Name) || log.IsIn(a.known) {
		return nil
	}
	for _, c := range a.copies {
		if c.Name == log.Name && c.Origin == log.Origin {
			a.current = c
			return c.open()
		}
	}
	log.File, log.Until = fmt.Sprintf("%d-%d-%s", log.Origin.ServerID, log.Origin.Created, log.Name), log.Begin()
	c := &logCopy{BinaryLog: log, checksum: 4 * int(format[len(format)-5]&1), written: int64(magicSize + len(format))}
	if err := c.open(); err != nil {
		return err
	}
	a.copies, a.current = append(a.copies, c), c
	_, err := c.out.Write(append([]byte("\xfebin"), format...))
	return err
}

// finish cuts each copy off after its last complete transaction, and returns them.
func (a *assembler) finish() (logs []BinaryLog, err error) {
	if err := a.current.close(); err != nil {
		return nil, err
	}
	for _, c := range a.copies {
		if c.position == nil {
			continue
		}
		if err := os.Truncate(c.Path(), c.Size); err != nil {
			return nil, err
		}
		logs = append(logs, c.BinaryLog)
	}
	return logs, nil
}

func (c *logCopy) open() (err error) {
	c.file, err = os.OpenFile(c.Path(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	c.out = bufio.NewWriterSize(c.file, 1<<16)
	return err
}

// close does nothing if c is nil.
func (c *logCopy) close() error {
	if c == nil {
		return nil
	}
	return errors.Join(c.out.Flush(), c.file.Close())
}

// add appends an event if it is the next one of the original.
func (c *logCopy) add(event []byte) error {
	kind, size, end := event[4], int64(len(event)), binary.LittleEndian.Uint32(event[13:])
	if c.checksum > 0 && !hasValidChecksum(event) {
		c.cursor = math.MinInt64
		return nil
	}
	start := c.cursor // Since MariaDB 11.4, the events inside a transaction do not state their offset.
	if end != 0 {
		start = c.written + int64(int32(end-uint32(c.written+size))) // An offset has only 32 bits.
	}
	isBetween := kind == gtidListEvent || kind == checkpointEvent // These are sent again even in the middle of a transaction.
	if c.inProgress && c.cursor == c.written && kind != gtidEvent && !isBetween {
		if err := c.annotate(start - c.written); err != nil {
			return err
		}
	}
	if start == c.written || !isBetween {
		c.cursor = start + size
	}
	if start != c.written {
		return nil
	}
	if _, err := c.out.Write(event); err != nil {
		return err
	}
	c.written += size
	c.describe(event)
	return nil
}

// annotate appends a blank annotation of a size, so that the next events keep their offsets. It ignores a size that no
// event can have.
func (c *logCopy) annotate(size int64) error {
	if size < int64(headerSize+c.checksum) {
		return nil
	}
	event := make([]byte, size)
	event[4] = annotateEvent
	binary.LittleEndian.PutUint32(event[9:], uint32(size))
	if c.checksum > 0 {
		binary.LittleEndian.PutUint32(event[size-4:], crc32.ChecksumIEEE(event[:size-4]))
	}
	c.written += size
	_, err := c.out.Write(event)
	return err
}

// describe updates the description of the copy after an event was appended.
func (c *logCopy) describe(event []byte) {
	order := binary.LittleEndian
	body := event[headerSize : len(event)-c.checksum]
	switch kind := event[4]; {
	case kind == gtidListEvent && len(body) >= 4:
		c.position = gtids{}
		for list, n := body[4:], order.Uint32(body)&(1<<28-1); n > 0 && len(list) >= 16; list, n = list[16:], n-1 {
			c.position[order.Uint32(list)] = gtid{order.Uint32(list[4:]), order.Uint64(list[8:])} // The last one is the latest.
		}
		c.Start = c.position.String()
	case c.position == nil:
		return
	case kind == gtidEvent && len(body) > 12:
		c.position[order.Uint32(body[8:])] = gtid{order.Uint32(event[5:]), order.Uint64(body)}
		c.inProgress, c.standalone = true, body[12]&1 != 0
	case kind == xidEvent, kind == xaPrepareEvent, kind == compressedQuery && c.standalone:
		c.inProgress = false
	case kind == queryEvent:
		if c.standalone || bytes.HasSuffix(body, []byte("\x00COMMIT")) || bytes.HasSuffix(body, []byte("\x00ROLLBACK")) {
			c.inProgress = false
		}
	}
	if c.inProgress {
		return
	}
	c.Size, c.End = c.written, c.position.String()
	if when := time.Unix(int64(order.Uint32(event)), 0); when.After(c.Until) {
		c.Until = when
	}
}

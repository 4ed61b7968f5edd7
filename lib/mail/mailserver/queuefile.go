package mailserver

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/sys/atomicfile"
)

// A queue file is a sequence of records, each with a type, a length and that many bytes; see rec_type.h in Postfix's
// source. postcat(1) prints them without their boundaries, so a sender's full name with line breaks could pass for the
// header of this message, or of another.
const (
	recordAttribute = 'A'
	recordSender    = 'S'
	recordText      = 'M' // ends the envelope, in which some types mean something else
	recordLine      = 'N'
	recordPart      = 'L' // of a line that continues in the next record
	recordPointer   = 'p' // to the next record, unless it is 0; that is how a milter's changes are linked in
	recordAfterText = 'X'
	recordEnd       = 'E'

	createdAttribute = "create_time=" // the Unix time from which Postfix counts maximal_queue_lifetime

	maxRecord, maxRecords = 1 << 20, 1 << 20
)

// queueFile is the envelope and the header of a queued message.
type queueFile struct {
	path   string
	queue  string // such as "hold"
	uid    uint32 // of the file
	sender string
	header []string // its fields, with a tab for each fold

	created   time.Time
	createdAt int64 // the offset of those digits, or 0
}

// readQueueFiles calls use for each of the messages that is still queued.
func (p Places) readQueueFiles(ctx context.Context, ids []string, use func(id string, file *queueFile) error) error {
	if len(ids) == 0 {
		return nil
	}
	spool, err := p.postconf(ctx, "-h", "queue_directory")
	if err != nil {
		return err
	}
	const rounds = 3 // Postfix may move a message to another queue at any time.
	for round := 0; round < rounds && len(ids) > 0; round++ {
		paths, err := listSpool(spool, "maildrop", "incoming", "deferred", "active", "hold")
		if err != nil {
			return err
		}
		var missing []string
		for _, id := range ids {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			file, err := readQueueFile(paths[id])
			if errors.Is(err, fs.ErrNotExist) {
				missing = append(missing, id)
				continue
			}
			if err != nil {
				return fmt.Errorf("read the mail queue: %w", err)
			}
			file.queue, _, _ = strings.Cut(strings.TrimPrefix(file.path, filepath.Clean(spool)+"/"), "/")
			if err := use(id, file); err != nil {
				return err
			}
		}
		ids = missing
	}
	return nil
}

// listSpool returns the paths of the files in some directories of Postfix's queue_directory, by queue ID.
func listSpool(spool string, names ...string) (map[string]string, error) {
	paths := map[string]string{}
	for _, name := range names {
		err := filepath.WalkDir(filepath.Join(spool, name)+"/", func(path string, entry fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) { // It was delivered.
				return nil
			}
			if err == nil && entry.Type().IsRegular() {
				paths[entry.Name()] = path
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// readQueueFile reads a file up to the end of the header. Of a damaged or incomplete one, it returns the beginning.
func readQueueFile(path string) (*queueFile, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	file := &queueFile{path: path, uid: info.Sys().(*syscall.Stat_t).Uid}
	records := recordReader{file: f, buffer: bufio.NewReader(f)}
	inText, continued := false, false
	for range maxRecords {
		kind, data, ok := records.next()
		switch {
		case !ok, kind == recordAfterText, kind == recordEnd:
			return file, nil
		case kind == recordSender:
			file.sender = data
		case kind == recordAttribute && file.createdAt == 0 && strings.HasPrefix(data, createdAttribute):
			digits := strings.TrimPrefix(data, createdAttribute)
			seconds, _ := strconv.ParseInt(digits, 10, 64)
			file.created, file.createdAt = time.Unix(seconds, 0), records.offset-int64(len(digits))
		case kind == recordText:
			inText = true
		case inText && (kind == recordLine || kind == recordPart):
			if !continued && !file.addLine(data) { // Only the beginning of a very long line is kept.
				return file, nil
			}
			continued = kind == recordPart
		}
	}
	return file, nil
}

// addLine adds a line to the header, and returns false at its end.
func (f *queueFile) addLine(line string) bool {
	const maxFields, maxField = 1000, 4096
	if line == "" || len(f.header) == maxFields {
		return false
	}
	last := len(f.header) - 1
	if last < 0 || line[0] != ' ' && line[0] != '\t' {
		f.header = append(f.header, line)
	} else if len(f.header[last]) < maxField {
		f.header[last] += "\t" + strings.TrimLeft(line, " \t")
	}
	return true
}

// field returns the value of the first header field with this name, and its index, which is -1 if there is none.
func (f *queueFile) field(name string) (value string, index int) {
	for i, field := range f.header {
		if value, found := strings.CutPrefix(field, name+":"); found {
			return strings.TrimSpace(value), i
		}
	}
	return "", -1
}

// recordReader reads the records of a queue file, and follows its pointers.
type recordReader struct {
	file   io.ReadSeeker
	buffer *bufio.Reader
	offset int64 // of the next record
}

func (r *recordReader) next() (kind byte, data string, ok bool) {
	kind, err := r.buffer.ReadByte()
	if err != nil {
		return 0, "", false
	}
	head, _ := r.buffer.Peek(binary.MaxVarintLen32) // The last record is shorter.
	size, width := binary.Uvarint(head)
	if width <= 0 || size > maxRecord {
		return 0, "", false
	}
	record := make([]byte, width+int(size))
	if _, err := io.ReadFull(r.buffer, record); err != nil {
		return 0, "", false
	}
	data = string(record[width:])
	r.offset += int64(1 + len(record))
	if kind != recordPointer {
		return kind, data, true
	}
	target, err := strconv.ParseInt(strings.TrimSpace(data), 10, 64)
	if err != nil || target == 0 {
		return kind, data, err == nil
	}
	r.offset, err = r.file.Seek(target, io.SeekStart)
	r.buffer.Reset(r.file)
	return kind, data, err == nil
}

// renew gives those of the messages that are on hold their full time in the queue again. postsuper -r would do that too,
// but it submits a message again, so the filter would count and sign it twice, and its forwards would be repeated.
func (p Places) renew(ctx context.Context, ids []string, now time.Time) error {
	return p.readQueueFiles(ctx, ids, func(id string, file *queueFile) error {
		if file.queue != "hold" {
			return nil
		}
		return file.setCreated(now)
	})
}

// setCreated overwrites the time from which the message expires. It moves no other byte.
func (f *queueFile) setCreated(now time.Time) error {
	digits := strconv.FormatInt(now.Unix(), 10)
	if f.createdAt == 0 || len(digits) != len(strconv.FormatInt(f.created.Unix(), 10)) {
		return fmt.Errorf("%s is not a queue file that iwx can release; use postsuper -r", f.path)
	}
	file, err := os.OpenFile(f.path, os.O_WRONLY|syscall.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) { // Another command has released or discarded it.
		return nil
	}
	if err != nil {
		return err
	}
	_, err = file.WriteAt([]byte(digits), f.createdAt)
	return errors.Join(err, file.Close())
}

// deferralCodes returns the status codes (RFC 3463) of the last attempt to deliver a message, by recipient. path is its
// file in the directory defer.
func deferralCodes(path string) map[string]string {
	text, _ := atomicfile.ReadText(path) // It is missing during an attempt.
	codes, recipient := map[string]string{}, ""
	for line := range strings.Lines(text) {
		switch name, value, _ := strings.Cut(strings.TrimSpace(line), "="); name {
		case "recipient":
			recipient = value
		case "status":
			codes[recipient] = value
		}
	}
	return codes
}

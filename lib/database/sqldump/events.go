package sqldump

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"strings"

	"iwx/lib/sys/input"
)

// This file disables the events in a dump from elsewhere. Once it is loaded, they may already have run.

// An Event is an enabled event in a dump.
type Event struct {
	Name string

	line              int    // the line that has its status, or the place for one
	enabled, disabled []byte // a part of that line, and its replacement
}

const betweenWords = `(?:\s|\*/|/\*M?!\d*|/\*[^!*][^*]*\*/|(?:-- |#).*\n)`

var (
	createsEvent = input.Pattern(statementStart + `CREATE(?:` + betweenWords + `|OR\s+REPLACE)+` +
		`(?:DEFINER\s*=\s*(?:CURRENT_USER\(\)|` + identifier + `|'[^']*')(?:@(?:` + identifier + `|'[^']*'|[\w.]+))?` +
		betweenWords + `*)?EVENT\b\s*(?:IF\s+NOT\s+EXISTS\s*)?(?:` + identifier + `\s*\.\s*)?(` + identifier + `)`)

	// afterSchedule matches the words that can follow the schedule of an event. The status comes first, if there is one.
	afterSchedule = input.Pattern(`(?i)\b(ENABLE|DISABLE|COMMENT|DO)\b` + OrText)
)

// FindEvents returns the events that a dump creates and does not disable. It stops at a fault in the dump, which it
// leaves for Load to report.
func FindEvents(ctx context.Context, dump io.Reader) ([]Event, error) {
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	in, _, err := openScript(reading, dump)
	if err != nil {
		return nil, ctx.Err()
	}
	var events []Event
	for ctx.Err() == nil && in.next() == nil {
		if event, found := enabledEvent(in.text, in.start); found {
			events = append(events, event)
		}
	}
	return events, ctx.Err()
}

// enabledEvent returns the event that a statement creates, unless it is disabled. The statement begins on that line.
func enabledEvent(statement []byte, line int) (event Event, found bool) {
	header := createsEvent().FindSubmatchIndex(statement)
	if header == nil {
		return Event{}, false
	}
	for _, match := range afterSchedule().FindAllSubmatchIndex(statement[header[1]:], -1) {
		if match[2] < 0 {
			continue
		}
		start, end := header[1]+match[2], header[1]+match[3]
		replacement := "DISABLE"
		switch word := string(statement[start:end]); strings.ToUpper(word) {
		case "DISABLE":
			return Event{}, false
		case "COMMENT", "DO":
			replacement += " " + word
		}
		lineStart := bytes.LastIndexByte(statement[:start], '\n') + 1
		return Event{
			Name:     eventName(statement[header[2]:header[3]]),
			line:     line + bytes.Count(statement[:start], []byte("\n")),
			enabled:  bytes.Clone(statement[lineStart:end]),
			disabled: append(bytes.Clone(statement[lineStart:start]), replacement...),
		}, true
	}
	return Event{}, false
}

// eventName returns an identifier without its quotes, if it has any.
func eventName(written []byte) string {
	switch written[0] {
	case '`':
		return UnquoteName(written)
	case '"':
		return strings.ReplaceAll(string(written[1:len(written)-1]), `""`, `"`)
	}
	return string(written)
}

// DisableEvents writes an uncompressed copy of a dump, in which some results of FindEvents are disabled.
func DisableEvents(ctx context.Context, to io.Writer, dump io.Reader, events []Event) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, _, err := openScript(ctx, dump)
	if err != nil {
		return err
	}
	out := bufio.NewWriterSize(to, 1<<16)
	for ctx.Err() == nil {
		err := in.readLine()
		if errors.Is(err, io.EOF) {
			return out.Flush()
		}
		if err != nil {
			return err
		}
		line := in.rest
		for _, event := range events {
			if event.line == in.line {
				line = bytes.Replace(line, event.enabled, event.disabled, 1)
			}
		}
		if _, err := out.Write(line); err != nil {
			return err
		}
	}
	return ctx.Err()
}

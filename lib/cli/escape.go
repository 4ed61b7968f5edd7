package cli

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"iwx/lib/sys/human"
)

// escaper is a stream for people. All output of a tool goes through it, except that of
// Streams. It escapes what a terminal would act on or hide: control characters except tab and
// newline, directional overrides, invalid UTF-8. It adds the tool's own colours, which other
// text cannot forge: see newColourMark.
type escaper struct {
	mu         sync.Mutex
	w          io.Writer
	colourMark string // begins a colour that paint has set
	rest       []byte // the start of a character, or of a colour, whose end is not written yet
	err        error  // the first one, so that a full disk is reported even where a verb does not look

	failed func(error) // is told of that error; may be nil
}

// newColourMark returns a prefix with a random number, which replaces "ESC [" in the colour sequences
// (ECMA-48 SGR) of the tool. An escaper passes only sequences with this prefix, so other text cannot forge
// a colour. The prefix is a valid start of such a sequence, so tables give it no width.
func newColourMark() string {
	var number [8]byte
	rand.Read(number[:]) // never fails
	return fmt.Sprintf("\x1b[%020d;", binary.BigEndian.Uint64(number[:]))
}

// Write implements io.Writer. It writes p with its control characters escaped; only colours that the tool has marked
// pass.
func (s *escaper) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	if len(s.rest) == 0 && plainLength(p) == len(p) {
		return len(p), s.send(p)
	}
	text := append(s.rest, p...)
	safe := make([]byte, 0, len(text))
	for len(text) > 0 {
		if n := plainLength(text); n > 0 {
			safe, text = append(safe, text[:n]...), text[n:]
			continue
		}
		if !utf8.FullRune(text) || len(text) < len(s.colourMark) && strings.HasPrefix(s.colourMark, string(text)) {
			break // the next write decides what text begins with
		}
		if s.colourMark != "" && bytes.HasPrefix(text, []byte(s.colourMark)) {
			safe, text = append(safe, "\x1b["...), text[len(s.colourMark):]
			continue
		}
		switch char, size := utf8.DecodeRune(text); {
		case size == 1: // a control character or an invalid byte
			safe, text = hex.AppendEncode(append(safe, `\x`...), text[:1]), text[1:]
		case unicode.IsGraphic(char):
			safe, text = append(safe, text[:size]...), text[size:]
		default:
			safe, text = append(safe, printable(string(char))...), text[size:]
		}
	}
	s.rest = bytes.Clone(text)
	return len(p), s.send(safe)
}

// send writes text that is already safe, and records an error. The caller holds the lock.
func (s *escaper) send(text []byte) error {
	if _, s.err = s.w.Write(text); s.err != nil && s.failed != nil {
		s.failed(s.err)
	}
	return s.err
}

// plainLength returns the number of bytes at the start of text that are printable ASCII, tabs or newlines.
func plainLength(text []byte) int {
	for i, b := range text {
		if (b < ' ' || b > '~') && b != '\n' && b != '\t' {
			return i
		}
	}
	return len(text)
}

// flush writes, escaped, the incomplete character that the last Write has held back. It returns the first
// write error of the stream.
func (s *escaper) flush() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil && len(s.rest) > 0 {
		_ = s.send([]byte(printable(string(s.rest))))
		s.rest = nil
	}
	return s.err
}

// unescapedStream returns the stream under an escaper, for the tool's own control sequences.
func unescapedStream(w io.Writer) io.Writer {
	switch s := w.(type) {
	case *shared:
		return unescapedStream(s.w)
	case *escaper:
		return s.w
	}
	return w
}

// oneLineArgs escapes the strings and errors among the arguments of a message, so that a newline in a
// value cannot forge another line. A Text keeps its lines, and a Mark gets its colour.
func (c *Context) oneLineArgs(args []any) []any {
	safe := make([]any, len(args))
	for i, arg := range args {
		switch a := arg.(type) {
		case human.Text:
			safe[i] = string(a)
		case human.Mark:
			safe[i] = c.paint(a.Level, a.Text)
		case error:
			safe[i] = printable(joinLines(a.Error())) // joined errors are one to a line
		default:
			safe[i] = arg
			if v := reflect.ValueOf(arg); v.Kind() == reflect.String {
				safe[i] = printable(fmt.Sprint(arg))
			}
		}
	}
	return safe
}

// messageArgs is oneLineArgs for a note or a warning. There, a string with several lines is the text of an
// error or the output of a program, so its lines are joined as those of an error are.
func (c *Context) messageArgs(args []any) []any {
	args = slices.Clone(args)
	for i, arg := range args {
		if text, is := arg.(string); is && strings.Contains(text, "\n") {
			args[i] = joinLines(text)
		}
	}
	return c.oneLineArgs(args)
}

// joinLines returns the lines of a text as one, with semicolons between them.
func joinLines(text string) string { return strings.ReplaceAll(strings.TrimSpace(text), "\n", "; ") }

// escape replaces tabs, newlines, control characters and invalid UTF-8 by backslash escapes. Otherwise a
// text could forge a column or a row, or control the terminal of the administrator. forScript also doubles
// backslashes, so that a script can undo the escapes.
func escape(text string, forScript bool) string {
	if isPlainLine(text) && !strings.Contains(text, `\`) {
		return strings.Clone(text)
	}
	var b strings.Builder
	for i, size := 0, 0; i < len(text); i += size {
		var r rune
		r, size = utf8.DecodeRuneInString(text[i:])
		switch {
		case r == '\t':
			b.WriteString(`\t`)
		case r == '\n':
			b.WriteString(`\n`)
		case r == '\\' && forScript:
			b.WriteString(`\\`)
		case r == utf8.RuneError && size == 1, r < 0x80 && unicode.IsControl(r):
			fmt.Fprintf(&b, `\x%02x`, text[i])
		case !unicode.IsGraphic(r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteString(text[i : i+size])
		}
	}
	return b.String()
}

// isPlainLine reports whether a text has only printable ASCII, as nearly all values do.
func isPlainLine[Text string | []byte](text Text) bool {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return false
		}
	}
	return true
}

// printable is escape for a line of a message.
func printable(line string) string { return escape(line, false) }

package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"testing/iotest"

	"iwx/lib/sys/human"
)

// hostile returns texts that would control a terminal, or fake lines.
func hostile() []string {
	return []string{
		"\x1b]0;owned\a", "\x1b[31mFAKE\x1b[0m", "\x9b31m", "\u009b31m", "a\rb", "\x7f", "\u202egnp.exe", "\u2066x\u2069", "\u2028", "\xff\xfe", "\xe2\x80", "\U000e0041", "\b\b", "\x00",
	}
}

// TestMessagesAreEscaped: of a text in a message, only printable characters reach the terminal, and
// they stay on one line.
func TestMessagesAreEscaped(t *testing.T) {
	for _, text := range hostile() {
		var out bytes.Buffer
		c := sampleContext(&escaper{w: &out, colourMark: newColourMark()})
		if err := c.Printf("node %s is %v\n", text, errors.New(text)); err != nil {
			t.Fatal(err)
		}
		c.Notef("%s, %v, %s", text+"\nweb9 current", []string{text}, human.Mark{Text: text, Level: human.Bad})
		c.Warnf("%s", struct{ Word string }{text})
		c.Hint(text)
		if _, err := c.Stdout.Write([]byte(text + "\n")); err != nil {
			t.Fatal(err)
		}
		if got := out.String(); strings.Count(got, "\n") != 5 || escape(strings.ReplaceAll(got, "\n", ""), false) != strings.ReplaceAll(got, "\n", "") {
			t.Errorf("%q: printed %q", text, got)
		}
	}
}

// TestLinesOfMessagesAreJoined: the text of an error with several lines reads as one sentence in a note or a
// warning. In a result, a newline is part of a value, and is shown.
func TestLinesOfMessagesAreJoined(t *testing.T) {
	var out bytes.Buffer
	c := &Context{Tool: "sample", Stdout: &out, Stderr: &out}
	const text = "one\ntwo\r\n"
	c.Notef("%s", text)
	c.Warnf("%s, and %q", text, " three")
	c.Printf("%s\n", "one\ntwo")
	check(t, "output", out.String(), "one; two\nsample: warning: one; two, and \" three\"\none\\ntwo\n")
}

// TestWritesInParts: characters and colours that are split between two writes are printed whole,
// and an unfinished one is escaped at the end.
func TestWritesInParts(t *testing.T) {
	mark := newColourMark()
	text := "grün …\x1b[31m " + mark + "31mred" + mark + "0m\n"
	want := "grün …\\x1b[31m \x1b[31mred\x1b[0m\n"
	var out bytes.Buffer
	e := &escaper{w: &out, colourMark: mark}
	for i := range len(text) {
		if n, err := e.Write([]byte{text[i]}); n != 1 || err != nil {
			t.Fatal(n, err)
		}
	}
	check(t, "byte by byte", out.String(), want)
	if _, err := e.Write([]byte("\x1b[")); err != nil {
		t.Fatal(err)
	}
	if err := e.flush(); err != nil {
		t.Fatal(err)
	}
	check(t, "with its end", out.String(), want+`\x1b[`)
}

// TestFailedWriteIsKept: after a failed write, later ones fail too, so that no part is missing in
// the middle.
func TestFailedWriteIsKept(t *testing.T) {
	full := errors.New("disk full")
	e := &escaper{w: iotest.TruncateWriter(&bytes.Buffer{}, 0)}
	e.err = full
	if _, err := e.Write([]byte("x")); !errors.Is(err, full) || !errors.Is(e.flush(), full) {
		t.Error(err)
	}
}

// TestJSONIsEscaped: escaped JSON has the same meaning, and is safe to print on a terminal.
func TestJSONIsEscaped(t *testing.T) {
	for _, text := range hostile() {
		data, err := encodeJSON(text)
		if err != nil {
			t.Fatal(err)
		}
		var back string
		if err := json.Unmarshal(data, &back); err != nil || back != strings.ToValidUTF8(text, "\ufffd") && back != string([]rune(text)) {
			t.Errorf("%q: %s is %q, %v", text, data, back, err)
		}
		if printable(string(data)) != string(data) {
			t.Errorf("%q: %q", text, data)
		}
	}
}

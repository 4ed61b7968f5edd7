package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Context is a verb's access to the world outside: a context that a signal
// cancels, streams, clock, environment and the server's root. It is itself the
// context.Context to pass on.
type Context struct {
	context.Context

	Positional []string // during completion: the verb's arguments before the cursor, without flags

	Tool   string    // name of the tool, for messages and hints
	Args   []string  // as given to Main
	Root   string    // absolute directory of the server's files; "" is /
	Stdin  io.Reader // its reads end with the context
	Stdout io.Writer // results only; a failed write makes the tool fail. It escapes as Printf does
	Stderr io.Writer // everything else, likewise
	Now    func() time.Time
	Getenv func(string) string
	Umask  int // of the caller, for the commands that it gives; that of the tool is 022

	verb       *kong.Node     // nil in a tool without verbs
	record     *journalRecord // nil unless the verb gets one
	streams    streams
	colourMark string        // see newColourMark
	slowAfter  time.Duration // 0: use the constant
	display    *display      // nil unless a step runs
	cleanups   []func()
}

// Cleanup has f called when the verb has ended; the last one is called first.
func (c *Context) Cleanup(f func()) { c.cleanups = append(c.cleanups, f) }

// Clean calls what was given to Cleanup. Main does so when the verb has ended.
func (c *Context) Clean() {
	for _, f := range slices.Backward(c.cleanups) {
		f()
	}
}

// ReadInput reads the text file with that name, or standard input for "-", and converts it to UTF-8 with
// Unix newlines. source names the input for messages. It fails if the input has more than limit bytes, or
// a NUL byte.
func (c *Context) ReadInput(name string, limit int) (text []byte, source string, err error) {
	source = "standard input"
	stream := input.Reader(c, c.Stdin)
	if name != "-" {
		f, err := input.Open(c, name)
		if err != nil {
			return nil, name, fault.WithCode(err, fault.Usage)
		}
		defer f.Close()
		source, stream = name, f.Stream
	}
	text, err = stream.ReadAtMost(limit + 1)
	if err != nil {
		return nil, source, fmt.Errorf("%s: %w", source, err)
	}
	long := len(text) > limit
	if !long { // converting it takes time and memory
		text = input.Text(text)
	}
	switch {
	case long:
		err = fault.New(fault.Usage, "%s: %w: over %d bytes", source, input.ErrTooLong, limit)
	case bytes.IndexByte(text, 0) >= 0:
		err = fault.New(fault.Usage, "%s: not a text file", source)
	case input.HasStrayCR(text):
		err = fault.New(fault.Usage, "%s: its lines end with CR instead of LF or CRLF", source)
		return nil, source, fault.Hint(err, `convert it: tr '\r' '\n'`)
	default:
		return text, source, nil
	}
	if name == "-" {
		return nil, source, fault.Hint(err, "check that this is the right input")
	}
	return nil, source, fault.Hint(err, "check that this is the right file: ls -l %s", name)
}

// streams are the process's own, as given to Main.
type streams struct {
	in       io.Reader
	out, err io.Writer
}

// Streams returns the process's own streams, to hand to a command that is to
// find the terminal where the tool found it, and for output that is not text, or has
// its own escapes. Nothing is escaped here: for all else use Stdout and Stderr.
func (c *Context) Streams() (in io.Reader, out, err io.Writer) {
	return c.streams.in, c.streams.out, c.streams.err
}

// LogStream returns standard error for the log of a daemon: a line of log/slog has its own
// escapes, and the logger looks whether the stream is the journal's.
func (c *Context) LogStream() io.Writer { return unescapedStream(c.Stderr) }

// Printf writes a result to standard output. Each text among args stays on its line, and
// what a terminal would act on is escaped; a Mark is coloured, and a Text may have lines. The tool
// fails in any case after an error, so only a verb that goes on for long, or changes something,
// has to stop at it.
func (c *Context) Printf(format string, args ...any) error {
	_, err := fmt.Fprintf(c.Stdout, format, c.oneLineArgs(args)...)
	return err
}

// PrintFile writes the text of a file to standard output: byte for byte, unless that is a
// terminal, where it is escaped as other output is.
func (c *Context) PrintFile(text string) error {
	out := c.Stdout
	if !c.IsTerminal(out) {
		out = unescapedStream(out)
	}
	_, err := io.WriteString(out, text)
	return err
}

// Hint writes what to do next to standard error, one command or sentence to a line.
func (c *Context) Hint(text string) {
	for line := range strings.Lines(strings.TrimRight(text, "\n")) {
		c.Notef("hint: %s", strings.TrimRight(line, "\n"))
	}
}

// Notef writes a line to standard error that is worth knowing but is no result, with args
// as in Printf. The lines of a string are joined by semicolons.
func (c *Context) Notef(format string, args ...any) {
	fmt.Fprintf(c.Stderr, format+"\n", c.messageArgs(args)...)
}

// Warnf writes a line to standard error about something that needs attention,
// with the tool's name in front, and args as in Notef.
func (c *Context) Warnf(format string, args ...any) {
	fmt.Fprintf(c.Stderr, c.Tool+": warning: "+format+"\n", c.messageArgs(args)...)
}

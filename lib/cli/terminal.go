package cli

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// IsTerminal reports whether a stream of the tool is a terminal.
func (c *Context) IsTerminal(stream any) bool {
	_, ok := terminal(stream)
	return ok
}

// terminal returns the file descriptor behind a stream, and whether that is a terminal. It looks through
// the wrappers of this package and of package input.
func terminal(stream any) (fd int, ok bool) {
	if w, is := stream.(io.Writer); is {
		stream = unescapedStream(w)
	}
	if f, isFrame := stream.(*frame); isFrame {
		stream = f.terminal
	}
	if s, isStream := stream.(*input.Stream); isStream {
		stream = s.Source()
	}
	f, isFile := stream.(*os.File)
	if !isFile || f == nil {
		return 0, false
	}
	return int(f.Fd()), term.IsTerminal(int(f.Fd()))
}

// Width returns the number of columns of the terminal on standard output, or 0 without one.
func (c *Context) Width() int {
	fd, ok := terminal(c.Stdout)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(fd)
	if err != nil {
		return 0
	}
	return width
}

// paint escapes text and colours it for standard output, if that is a terminal and
// NO_COLOR (no-color.org) is not set.
func (c *Context) paint(level human.Level, text string) string {
	text = printable(text)
	if level == human.Plain || !c.IsTerminal(c.Stdout) || c.Getenv("NO_COLOR") != "" || c.Getenv("TERM") == "dumb" {
		return text
	}
	colour := map[human.Level]string{human.Good: "32", human.Warn: "33", human.Bad: "31"}[level]
	return c.colourMark + colour + "m" + text + c.colourMark + "0m"
}

// CanAsk reports whether there is a terminal on which Ask can put its question.
func (c *Context) CanAsk() bool { return c.IsTerminal(c.Stdin) && c.IsTerminal(c.Stderr) }

// Confirm is Ask, unless yes is set: the flag --yes.
func (c *Context) Confirm(yes bool, format string, args ...any) error {
	if yes {
		return nil
	}
	return c.Ask(format, args...)
}

// Ask asks a yes-or-no question that ends with a question mark, such as
// "delete node web2?". It returns nil when the answer is yes. On a terminal
// it blocks for the answer; without one the error says to add --yes.
func (c *Context) Ask(format string, args ...any) error {
	question := fmt.Sprintf(format, c.oneLineArgs(args)...)
	if !c.CanAsk() {
		return fault.Hint(fault.New(fault.Usage, "%s cannot prompt without a terminal", question), "use --yes to confirm")
	}
	fmt.Fprintf(c.Stderr, "%s [y/N] ", question)
	answer, err := c.readAnswer()
	if err != nil {
		return err
	}
	switch strings.ToLower(strings.TrimSpace(answer)) {
	case "y", "yes":
		return nil
	}
	return fault.New(fault.Failed, "not confirmed, nothing changed")
}

// Secret asks for a line that is not shown while it is typed. It blocks; the
// error without a terminal is wrong usage, and the caller knows the hint.
func (c *Context) Secret(prompt string) (string, error) {
	fd, ok := terminal(c.Stdin)
	if !ok {
		return "", fault.New(fault.Usage, "%s: cannot prompt without a terminal", prompt)
	}
	before, err := term.GetState(fd)
	if err != nil {
		return "", fmt.Errorf("terminal: %w", err)
	}
	// After a signal the reading goroutine is left behind with echo off.
	defer term.Restore(fd, before)
	// Switch off the echo as term.ReadPassword does, which would continue to read after ^D.
	state, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err == nil {
		state.Lflag = state.Lflag&^unix.ECHO | unix.ICANON | unix.ISIG
		state.Iflag |= unix.ICRNL
		err = unix.IoctlSetTermios(fd, unix.TCSETS, state)
	}
	if err != nil {
		return "", fmt.Errorf("terminal: %w", err)
	}
	fmt.Fprintf(c.Stderr, "%s: ", prompt)
	defer fmt.Fprintln(c.Stderr)
	line, err := c.readAnswer()
	return strings.TrimRight(line, "\r\n"), err
}

// readAnswer reads a line from standard input; ^D ends the line too. If a signal interrupts it, it moves
// the cursor to a new line and returns the error of the context.
func (c *Context) readAnswer() (string, error) {
	line, err := input.Wait(c, func() (string, error) {
		line, err := bufio.NewReader(c.Stdin).ReadString('\n')
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return line, err
	})
	if err != nil && c.Err() != nil {
		fmt.Fprintln(c.Stderr)
	}
	return line, err
}

// Progress shows lines on the terminal that change in place. Without a
// terminal on standard error it shows nothing.
type Progress struct {
	w     io.Writer // nil: not shown
	fd    int
	lines int // lines on the screen that are ours
	c     *Context
}

// Progress starts a display on standard error; the caller ends it with Clear.
func (c *Context) Progress() *Progress {
	fd, ok := terminal(c.Stderr)
	if !ok || c.Getenv("TERM") == "dumb" {
		return &Progress{}
	}
	return &Progress{w: unescapedStream(c.Stderr), fd: fd, c: c}
}

// Shown reports whether the display is visible. Without it, a caller need not compose lines.
func (p *Progress) Shown() bool { return p.w != nil }

// Show replaces the lines on display. Lines that are wider than the terminal
// are cut, and so are more lines than fit on it.
func (p *Progress) Show(lines ...string) {
	if p.w == nil {
		return
	}
	width, height, err := term.GetSize(p.fd)
	if err != nil || width < 2 || height < 2 {
		width, height = 80, 24
	}
	p.c.display.cover(true)
	var b strings.Builder
	if p.lines > 0 { // Move to the first line of the display, and clear to the end of the screen (ECMA-48 CPL and ED).
		fmt.Fprintf(&b, "\x1b[%dF\x1b[J", p.lines)
	}
	lines = lines[:min(len(lines), height-1)]
	for _, line := range lines {
		b.WriteString(ellipsize(printable(line), width-1) + "\n")
	}
	p.lines = len(lines)
	io.WriteString(p.w, b.String())
}

// Clear takes the display off the screen.
func (p *Progress) Clear() {
	if p.w != nil {
		p.Show()
		p.c.display.cover(false)
	}
}

// frame buffers a verb's output, which goes to the terminal all at once.
type frame struct {
	bytes.Buffer
	terminal io.Writer
}

// Redraw shows a page that refreshes in place, like watch(1). It calls draw at each interval, collects its
// standard output and error, and prints them over the previous page. After a signal, the last page stays
// and Redraw returns the error of its draw. An error of draw other than Exit ends it at once.
func (c *Context) Redraw(every time.Duration, draw func() error) error {
	fd, ok := terminal(c.Stdout)
	if !ok {
		return fault.New(fault.Usage, "cannot refresh the display: standard output is not a terminal")
	}
	stdout, stderr := c.Stdout, c.Stderr
	defer func() { c.Stdout, c.Stderr = stdout, stderr }()
	var shownErr error // of the page on the screen
	for begin := clearScreen; ; begin = toCorner {
		page := &frame{terminal: unescapedStream(stdout)}
		escaped := &escaper{w: page, colourMark: c.colourMark}
		c.Stdout, c.Stderr = escaped, escaped
		drawErr := draw()
		if c.Err() != nil {
			return shownErr
		}
		if drawErr != nil && !errors.Is(drawErr, fault.ErrReported) {
			return drawErr
		}
		if _, err := io.WriteString(page.terminal, begin+page.drawn(fd)); err != nil {
			return err
		}
		shownErr = drawErr
		if wait.Sleep(c, every) != nil {
			return shownErr
		}
	}
}

// Control functions of ECMA-48: CUP, ED and EL.
const (
	toCorner    = "\x1b[H"
	clearScreen = toCorner + "\x1b[2J"
	clearBelow  = "\x1b[J"
	clearRight  = "\x1b[K"
)

// drawn returns the page cut to the height of the terminal fd, with the control sequences that erase the
// rest of the previous page.
func (f *frame) drawn(fd int) string {
	_, height, err := term.GetSize(fd)
	if err != nil || height < 2 {
		height = 24
	}
	lines := strings.SplitAfter(f.String(), "\n")
	text := strings.Join(lines[:min(len(lines), height-1)], "")
	return strings.ReplaceAll(text, "\n", clearRight+"\n") + clearBelow
}

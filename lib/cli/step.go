package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"iwx/lib/sys/wait"
)

// slowAfter is the time after which a running step is shown. It is longer than any
// step takes on an ordinary server, so that a successful run from cron(8) prints
// nothing.
const slowAfter = 3 * time.Second

// redrawEvery is the interval at which a step's line on the terminal is updated.
const redrawEvery = 250 * time.Millisecond

var _ wait.Announcer = (*Context)(nil)

// AnnounceIfSlow shows a step, such as "join the cluster", on standard error if it takes longer than slowAfter. A
// terminal gets a line that is updated with the elapsed time and the latest wait.Report, and erased when the step
// ends. Anything else gets one line of text. The caller calls done at the end of the step. Steps may be nested.
// Other goroutines may call wait.Report only within the outermost step.
func (c *Context) AnnounceIfSlow(name string) (done func()) {
	d, outermost := c.display, false
	stdout, stderr := c.Stdout, c.Stderr
	if d == nil {
		d, outermost = &display{w: stderr, fd: -1}, true
		if fd, ok := terminal(stderr); ok && c.Getenv("TERM") != "dumb" {
			d.fd, c.Stdout = fd, &shared{d, stdout}
		}
		c.Stderr = &shared{d, stderr}
		c.display = d
	}
	s := &step{name: name, took: wait.Stopwatch()}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.steps = append(d.steps, s)
	s.timer = time.AfterFunc(cmp.Or(c.slowAfter, slowAfter), func() { d.show(s) })
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		s.timer.Stop()
		d.steps = slices.DeleteFunc(d.steps, func(other *step) bool { return other == s })
		d.erase()
		if outermost && c.display == d {
			c.Stdout, c.Stderr, c.display = stdout, stderr, nil
		}
	}
}

// Value implements context.Context. It lets wait.Report reach the running step from a derived context.
func (c *Context) Value(key any) any {
	if key == (wait.ReportKey{}) && c.display != nil {
		return c.display.report
	}
	return c.Context.Value(key)
}

// step is a running step.
type step struct {
	name, detail string
	took         func() time.Duration
	timer        *time.Timer
	slow         bool
}

// display shows the running steps of a tool.
type display struct {
	w  io.Writer // standard error
	fd int       // of its terminal, or -1

	mu      sync.Mutex
	steps   []*step // the innermost is last
	drawn   bool    // a step's line is on the terminal
	midLine bool    // the tool has written part of a line, such as a prompt
	covered bool    // a Progress is on the terminal
}

func (d *display) report(detail string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.steps) > 0 {
		d.steps[len(d.steps)-1].detail = detail
	}
}

// show is called by a step's timer. Of nested slow steps, a terminal shows the innermost.
func (d *display) show(s *step) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.Index(d.steps, s)
	if i < 0 {
		return
	}
	if d.fd < 0 {
		fmt.Fprintf(d.w, "in progress: %s\n", s.name)
		return
	}
	s.slow = true
	s.timer.Reset(redrawEvery)
	if d.midLine || d.covered || slices.ContainsFunc(d.steps[i+1:], func(inner *step) bool { return inner.slow }) {
		return
	}
	width, _, err := term.GetSize(d.fd)
	if err != nil || width < 2 {
		width = 80
	}
	line := fmt.Sprintf("[%s] %s", s.took().Truncate(time.Second), s.name)
	if s.detail != "" { // it is what changes, so the name gives way
		line = ellipsize(printable(line), max(width/2, width-len(s.detail)-3)) + ": " + s.detail
	}
	io.WriteString(unescapedStream(d.w), "\r"+ellipsize(printable(line), width-1)+clearRight)
	d.drawn = true
}

// erase removes the step's line. The caller holds the lock.
func (d *display) erase() {
	if d.drawn {
		io.WriteString(unescapedStream(d.w), "\r"+clearRight)
		d.drawn = false
	}
}

// cover keeps the steps off the terminal while something else is drawn there. d may be nil.
func (d *display) cover(covered bool) {
	if d != nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.erase()
		d.covered = covered
	}
}

// shared is a stream that the tool writes to while steps are displayed.
type shared struct {
	*display
	w io.Writer
}

func (s *shared) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.erase()
	if len(p) > 0 {
		s.midLine = !strings.HasSuffix(string(p), "\n")
	}
	return s.w.Write(p)
}

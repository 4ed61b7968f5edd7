package cli

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"iwx/lib/sys/wait"
)

// TestAnnounceIfSlow: a step that takes longer is printed once, and so is a nested one; a step
// that ends in time is not.
func TestAnnounceIfSlow(t *testing.T) {
	r, w := io.Pipe()
	defer r.Close()
	c := sampleContext(w)
	c.slowAfter = time.Millisecond
	lines := make(chan string)
	go func() {
		var text bytes.Buffer
		one := make([]byte, 1)
		for {
			if _, err := r.Read(one); err != nil {
				close(lines)
				return
			}
			if text.WriteByte(one[0]); one[0] == '\n' {
				lines <- text.String()
				text.Reset()
			}
		}
	}()
	next := func() string {
		t.Helper()
		select {
		case line := <-lines:
			return line
		case <-time.After(30 * time.Second):
			t.Fatal("nothing was printed")
			return ""
		}
	}
	outer := c.AnnounceIfSlow("join the cluster")
	if line := next(); line != "in progress: join the cluster\n" {
		t.Errorf("printed %q", line)
	}
	inner := c.AnnounceIfSlow("start the daemon")
	if line := next(); line != "in progress: start the daemon\n" {
		t.Errorf("printed %q", line)
	}
	go c.Notef("a note")
	if line := next(); line != "a note\n" {
		t.Errorf("printed %q", line)
	}
	inner()
	outer()

	// These steps end in time.
	c.slowAfter = time.Hour
	c.AnnounceIfSlow("quick")()
	if c.Stderr != io.Writer(w) {
		t.Error("standard error is not what it was")
	}
	w.Close()
	for line := range lines {
		t.Errorf("printed %q too", strings.TrimSpace(line))
	}
}

// TestStepOnATerminal: a slow step has one line with its latest report, which makes way for other output and is gone
// when the step ends.
func TestStepOnATerminal(t *testing.T) {
	seat, tty := newTerminal(t)
	defer tty.Close()
	c := sampleContext(tty)
	c.Context, c.slowAfter, c.Getenv = t.Context(), time.Millisecond, func(string) string { return "" }
	s := &screen{File: seat}
	done := c.AnnounceIfSlow("restore")
	derived, cancel := context.WithCancel(c)
	defer cancel()
	wait.Report(derived, "%d of %d\x1b", 3, 4)
	s.await(t, `s] restore: 3 of 4\x1b`+clearRight)
	c.Notef("a note")
	done()
	c.Notef("the end")
	shown := ""
	for line := range strings.Lines(s.await(t, "the end\r\n")) {
		line = strings.TrimSuffix(line, "\r\n")
		shown += strings.TrimPrefix(line[strings.LastIndexByte(line, '\r')+1:], clearRight) + "\n"
	}
	if shown != "a note\nthe end\n" {
		t.Errorf("the screen has %q", shown)
	}
}
